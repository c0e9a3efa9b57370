package transfer_test

import (
	"net/http"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/naradctl/naradctl-plane/internal/cluster"
	storagev1 "github.com/naradctl/naradctl-plane/proto/naradplane/storage/v1"
	"github.com/naradctl/naradctl-plane/test/rig/eventually"
	"github.com/naradctl/naradctl-plane/test/rig/must"
	"github.com/naradctl/naradctl-plane/transfer"
	"github.com/naradctl/naradctl-plane/transfer/store"
)

// requestSalvage replaces the flip with an outcome that says nothing about the owner's copy, as a restore does.
func (c *auditCase) requestSalvage() {
	c.Helper()
	flipped := c.a.source.Ended()[0]
	must.OK(c.T, c.a.source.Forget(flipped))
	must.OK(c.T, nodePlane{c.p, "a"}.ReportReclaimed(c.Context(), c.id, c.move))
	adopted := c.p.apply(&storagev1.AdoptCopy{Partition: ref(c.id), NodeId: "a"})
	c.move = cluster.MoveID(adopted.Value)
	must.OK(c.T, c.a.source.Adopt(c.id, c.move, flipped.Identity, "b"))
}

func (n *node) salvages(want []string) {
	n.t.Helper()
	eventually.Holds(n.t, "salvaged", func() bool {
		return slices.ContainsFunc(n.source.Ended(), func(m transfer.Marker) bool { return m.Salvaged })
	})
	if got := n.salvagedValues(); !slices.Equal(got, want) {
		n.t.Fatalf("salvaged %d records, want %d", len(got), len(want))
	}
}

// expire applies a retention on the owner that only records with a current time outlive.
func (c *auditCase) expire() {
	c.Helper()
	l, err := c.b.store.Log(c.id)
	must.OK(c.T, err)
	l.SetRetention(time.Hour)
	must.OK(c.T, c.b.store.EnforceRetention())
	if l.LogStart() == 0 {
		c.Fatal("nothing has expired")
	}
}

func TestI9SalvageSkipsOnlyWhatTheOwnerHas(t *testing.T) {
	for name, tc := range map[string]struct {
		change func(*auditCase)
		from   int
	}{
		"all of it": {func(c *auditCase) { fill(c.T, c.b, c.id, "later", 5, 10) }, 40},
		"a gap": {func(c *auditCase) {
			damageSegment(c.b, "store/partitions", 2, nil)
			c.b.repairAcceptingLoss(c.id)
		}, 20},
		"damage":         {func(c *auditCase) { damageSegment(c.b, "store/partitions", 1, nil) }, 10},
		"all is expired": {(*auditCase).expire, 0},
		"an older owner": {func(c *auditCase) { c.status.Store(http.StatusNotFound) }, 0},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			c, _ := audited(t)
			tc.change(c)
			c.requestSalvage()
			c.a.salvages(c.want[tc.from:])
		})
	}
}

// expiredBeforeARecentRecord moves a log with one recent record, and lets the owner expire the others after the audit.
func expiredBeforeARecentRecord(t *testing.T) *auditCase {
	c := newAuditCase(t)
	l, err := c.a.store.Log(c.id)
	must.OK(t, err)
	_, err = l.Append(t.Context(), []store.Record{{Time: time.Now().UnixMilli(), Value: []byte("recent")}})
	must.OK(t, err)
	c.a.keepCopies()
	c.flip()
	c.resume()
	eventually.Holds(t, "the audit is journaled", func() bool { return c.a.source.Ended()[0].Audit.Passed() })
	c.expire()
	return c
}

func TestSalvageSkipsExpiredRecordsBeforeAnIdenticalOne(t *testing.T) {
	c := expiredBeforeARecentRecord(t)
	c.a.retention.Store(int64(time.Hour))
	c.requestSalvage()
	c.a.salvages(nil)
}

func TestI9SalvageDoesNotTakeTheOwnersWordForExpiry(t *testing.T) {
	c := expiredBeforeARecentRecord(t) // the topic has no retention
	c.requestSalvage()
	c.a.salvages(append(c.want, "recent"))
}

func TestI9ConfirmationDoesNotTakeTheOwnersWordForExpiry(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c, release := audited(t)
		c.expire() // the topic has no retention
		release()
		eventually.Holds(t, "the audit fails", func() bool {
			return c.a.source.Ended()[0].Audit == cluster.AuditFailed
		})
		c.retained()
	})
}

func TestExtendingTheRetentionAfterTheAuditKeepsNoCopy(t *testing.T) {
	t.Parallel()
	c := newAuditCase(t)
	c.a.retention.Store(int64(time.Hour))
	release := c.a.keepCopies()
	c.flip()
	c.resume()
	eventually.Holds(t, "the audit is journaled", func() bool { return c.a.source.Ended()[0].Audit.Passed() })
	c.expire()
	c.a.retention.Store(0)
	release()
	c.reclaimed()
}

func TestI9SalvageThatRestoresNothingLeavesTheFailedAudit(t *testing.T) {
	t.Parallel()
	c, release := audited(t)
	failed := c.a.source.Ended()[0]
	failed.Audit, failed.AuditDetail = cluster.AuditFailed, "group g: arrived behind"
	must.OK(t, c.a.source.Update(failed))
	for range 2 {
		salvage := cluster.MoveID(c.p.apply(&storagev1.AdoptCopy{Partition: ref(c.id), NodeId: "a"}).Value)
		must.OK(t, c.a.source.Adopt(c.id, salvage, failed.Identity, "b"))
		eventually.Holds(t, "the salvage has ended", func() bool { return !c.a.source.Began(c.id, salvage) })
		release()
		release = func() {}
	}
	if left := c.a.source.Ended(); len(left) != 1 || !left[0].NothingRestored || len(c.a.salvagedValues()) > 0 {
		t.Fatalf("the markers are %+v, and %d records were salvaged", left, len(c.a.salvagedValues()))
	}
	c.retained()
}

// A restore has lost the record of a forced promotion, after which the owner reused the offsets of the late records.
func TestI9SalvageStartsWhereTheHistoriesDiverge(t *testing.T) {
	p, a, b, id := pair(t)
	fill(t, a, id, "kept", 30, 100)
	move, late := promoteAway(t, p, a, b, id, 3, 100)
	moved(t, p, id, "b")
	fill(t, b, id, "recreated", 5, 100)
	must.OK(t, b.journal.Delete("promoted/"+itoa(uint64(id.Topic))+"/0/"+itoa(uint64(move))))
	a.boot()
	a.keepCopies()
	a.register()
	a.salvages(late)
}

func TestI9SalvageCoversMatchedRecordsThatTheOwnerHasLostSince(t *testing.T) {
	c, release := audited(t)
	c.requestSalvage()
	c.a.salvages(nil)
	damageSegment(c.b, "store/partitions", 2, nil)
	release()
	c.a.doubted("the file is missing")
	c.b.repairAcceptingLoss(c.id)
	reclaimed(t, c.p, c.a, c.id, c.move)
	if got := c.a.salvagedValues(); !slices.Equal(got, c.want[20:]) {
		t.Errorf("salvaged %d records, want the last 20", len(got))
	}
}
