package transfer_test

import (
	"context"
	"net/http"
	"path"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/naradctl/naradctl-plane/internal/cluster"
	"github.com/naradctl/naradctl-plane/nodeagent/partitionlog"
	"github.com/naradctl/naradctl-plane/test/rig/eventually"
	"github.com/naradctl/naradctl-plane/test/rig/must"
	"github.com/naradctl/naradctl-plane/transfer"
)

// The controllers of these tests get no health reports, like real ones in the seconds after a failure.

// audited returns a case whose audit has passed. a keeps its copy until release is called.
func audited(t *testing.T) (c *auditCase, release func()) {
	c = newAuditCase(t)
	release = c.a.keepCopies()
	c.flip()
	c.resume()
	eventually.Holds(t, "the audit is journaled", func() bool { return c.a.source.Ended()[0].Audit.Passed() })
	return c, release
}

// doubted waits until the node has failed to get the owner's confirmation, and checks that the old copy is kept.
func (n *node) doubted(cause string) {
	n.t.Helper()
	eventually.Holds(n.t, "the owner is doubted: "+cause, func() bool {
		ended := n.source.Ended()
		if len(ended) == 0 || len(n.copies()) == 0 {
			n.t.Fatal("the source's copy was deleted")
		}
		return strings.Contains(n.reclaim.Doubt(ended[0]), cause)
	})
}

// repairAcceptingLoss is an operator's repair that has no other copy to use.
func (n *node) repairAcceptingLoss(id cluster.PartitionID) {
	n.t.Helper()
	_, err := n.store.Verify(n.t.Context(), id, 0)
	must.OK(n.t, err)
	_, err = n.store.Repair(n.t.Context(), id, partitionlog.RepairOptions{AcceptLoss: cluster.OffsetRanges{{To: 1000}}})
	must.OK(n.t, err)
}

func TestI9DamageAfterTheAuditIsRepairedBeforeTheReclaim(t *testing.T) {
	damage := func(do func([]byte) []byte, index int) func(*auditCase) {
		return func(c *auditCase) { damageSegment(c.b, "store/partitions", index, do) }
	}
	cases := map[string]func(*auditCase){
		"directory deleted": func(c *auditCase) { must.OK(c.T, c.b.fs.RemoveAll("store/partitions")) },
	}
	for name, do := range segmentDamage {
		cases[path.Join(name, "sealed")], cases[path.Join(name, "active")] = damage(do, 1), damage(do, 3)
	}
	for name, fail := range cases {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			c, release := audited(t)
			fail(c)
			release()
			c.reclaimed()
			exactly(t, c.b, c.id, c.want)
		})
	}
}

// A new leader doubts every owner, so the report of the damage changes nothing in what the source reads.
func TestOldCopyRepairsAnOwnerThatWasAlreadyInDoubt(t *testing.T) {
	c := newAuditCase(t)
	c.p.doubtsOwners.Store(true)
	c.flip()
	c.resume()
	c.ends(cluster.AuditPassed, "")
	for range 2 { // the same records are damaged again
		damageSegment(c.b, "store/partitions", 1, segmentDamage["truncated"])
		eventually.Holds(t, "the segment is repaired", func() bool {
			_, err := c.b.store.Verify(t.Context(), c.id, 0)
			l, logErr := c.b.store.Log(c.id)
			return err == nil && logErr == nil && len(l.Damage()) == 0
		})
		exactly(t, c.b, c.id, c.want)
	}
	c.retained()
	c.p.doubtsOwners.Store(false)
	c.reclaimed()
}

func TestI9CopyOutlivesAnOwnerThatIsNotKnownToBeDown(t *testing.T) {
	c, release := audited(t)
	c.b.kill()
	release()
	c.a.doubted("owner b cannot be asked")
	c.b.start()
	c.reclaimed()
}

// The owner is healthy again by the time that the source looks, but an operator has given up records.
func TestI9CopyOutlivesARepairThatLostRecords(t *testing.T) {
	for name, lose := range map[string]func(*auditCase){
		"the owner lacks record 10": func(c *auditCase) {
			damageSegment(c.b, "store/partitions", 1, nil)
			c.b.repairAcceptingLoss(c.id)
		},
		"recreated": func(c *auditCase) {
			c.b.kill()
			must.OK(c.T, c.b.fs.RemoveAll("store/partitions"))
			c.b.boot()
			_, err := c.b.store.Recreate(c.id, uint64(c.move)+1, partitionlog.RepairOptions{
				AcceptLoss: cluster.OffsetRanges{{To: 1}}, AcceptStateLoss: true,
			})
			must.OK(c.T, err)
			c.b.register()
		},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			c, release := audited(t)
			lose(c)
			release()
			eventually.Holds(t, "the audit has failed", func() bool {
				ended := c.a.source.Ended()
				if len(ended) == 0 {
					t.Fatal("the source's copy was deleted")
				}
				return ended[0].Audit == cluster.AuditFailed && strings.Contains(ended[0].AuditDetail, name)
			})
			c.retained()
		})
	}
}

// The source's copy has the same gap, so it is of no use to the owner.
func TestGapFromBeforeTheMoveDoesNotKeepTheCopy(t *testing.T) {
	c := newAuditCase(t)
	damageSegment(c.a, "store/partitions", 1, nil)
	c.a.repairAcceptingLoss(c.id)
	c.p.setTarget(c.id, "b")
	moved(t, c.p, c.id, "b")
	c.reclaimed()
}

func TestI9ConfirmationComesFromTheCurrentOwner(t *testing.T) {
	c, release := audited(t)
	next := newNode(t, c.p, "c")
	next.start()
	c.b.keepCopies()
	watched, err := nodePlane{c.p, "a"}.ReadMove(t.Context(), c.id, c.move)
	must.OK(t, err)
	c.p.setTarget(c.id, "c")
	moved(t, c.p, c.id, "c")
	eventually.Holds(t, "b has closed its copy", c.b.closed)

	// a's watch shows nothing after its own move.
	draining := c.a.reclaimer(c.a.store)
	draining.Observed = func(cluster.PartitionID, cluster.MoveID) transfer.MoveView { return watched }
	if draining.Recheck(t.Context(), true); !draining.MayLeave() || len(draining.OpenAudits()) > 0 {
		t.Fatalf("the drain waits for %+v", draining.OpenAudits())
	}

	next.kill()
	release()
	c.a.doubted("owner c cannot be asked")
	c.b.kill()
	next.start()
	c.reclaimed()
}

func TestOlderOwnerNeedNotConfirm(t *testing.T) {
	c, release := audited(t)
	c.status.Store(http.StatusNotFound)
	release()
	c.reclaimed()
}

func TestACopyOutlastsTheMoveThatBroughtIt(t *testing.T) {
	c, _ := audited(t)
	r, m := c.a.reclaimer(c.a.store), c.a.source.Ended()[0]
	arriving := true
	r.Arriving = func(_ cluster.PartitionID, id cluster.MoveID) bool {
		return arriving && id == cluster.MoveID(m.Identity)
	}
	if done, _, err := r.Step(t.Context(), m); done || err != nil || len(c.a.copies()) != 1 {
		t.Fatalf("done %t, copies %v: %v", done, c.a.copies(), err)
	}
	arriving = false
	eventually.Holds(t, "a has deleted its copy", func() bool {
		done, _, _ := r.Step(t.Context(), m)
		return done && c.a.empty()
	})
}

// A node that leaves gives up its copies long before reclaim_after.
func TestI9DrainWaitsForTheOwnersConfirmation(t *testing.T) {
	c, _ := audited(t)
	r := c.a.reclaimer(c.a.store)
	clock := &shiftedRuntime{Runtime: r.Runtime}
	r.Runtime = clock
	if r.Recheck(t.Context(), false); r.MayLeave() {
		t.Fatal("the node may leave without asking")
	}
	c.b.kill()
	for _, stalled := range []bool{false, true} {
		r.Recheck(t.Context(), true)
		if open := r.OpenAudits(); len(open) != 1 || strings.Contains(open[0].Stalled, "owner b") != stalled {
			t.Fatalf("after %s without the owner: %+v", clock.by, open)
		}
		if r.Departure(c.a.source.Ended()[0], nil).Confirmed {
			t.Fatalf("confirmed after %s without the owner", clock.by)
		}
		clock.by += time.Minute
	}
	c.b.start()
	eventually.Holds(t, "confirmed", func() bool {
		r.Recheck(t.Context(), true)
		return r.MayLeave() && len(r.OpenAudits()) == 0 && r.Departure(c.a.source.Ended()[0], nil).Confirmed
	})
	if r.Recheck(t.Context(), false); r.Departure(c.a.source.Ended()[0], nil).Confirmed {
		t.Error("the confirmation has outlasted its drain")
	}
}

// Salvage has skipped the records that the promoted copy had. It produces them once that copy has lost some.
func TestI9SalvageCoversWhatThePromotedCopyHasLostSince(t *testing.T) {
	p, a, b := hosts(t)
	a.segment = 8 << 10
	id := partition(a, b)
	kept := fill(t, a, id, "kept", 40, 1000)
	move, late := promoteAway(t, p, a, b, id, 2, 100)
	moved(t, p, id, "b")
	a.boot()
	release := a.keepCopies()
	a.register()
	eventually.Holds(t, "salvaged", func() bool { return slices.Equal(a.salvagedValues(), late) })
	damageSegment(b, "store/partitions", 2, nil)
	release()
	a.doubted("the file is missing")
	b.repairAcceptingLoss(id)
	reclaimed(t, p, a, id, move)
	if got, want := a.salvagedValues(), slices.Concat(late, kept[20:], late); !slices.Equal(got, want) {
		t.Errorf("salvaged %d records, want %d", len(got), len(want))
	}
}

// A node that was declared dead registers again only once Fence has succeeded.
func TestI7FenceHoldsADamagedLog(t *testing.T) {
	for name, fail := range map[string]func(*auditCase){
		"open": func(c *auditCase) {
			damageSegment(c.a, "store/partitions", 1, flipOneBit)
			_, err := c.a.store.Verify(c.Context(), c.id, 0)
			must.OK(c.T, err)
		},
		"cannot be opened": func(c *auditCase) {
			must.OK(c.T, c.a.store.Close(c.id))
			must.OK(c.T, c.a.fs.RemoveAll("store/partitions"))
		},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			c := newAuditCase(t)
			c.p.setFault(func(_ cluster.NodeID, method string, _ bool) error {
				if method == "GrantHandoff" {
					return errUnreachable
				}
				return nil
			})
			c.p.setTarget(c.id, "b")
			eventually.Holds(t, "marked", func() bool { return c.a.source.HasMarker(c.id) })
			c.b.kill()
			fail(c)
			epoch := c.p.assignment(c.id).OwnerEpoch
			owned := func(cluster.PartitionID) (cluster.Epoch, bool) { return epoch, true }
			must.OK(t, c.a.source.Fence(context.Background(), owned))
			// A repair reopens the log, which must not lift the fence.
			_, _ = c.a.store.Repair(t.Context(), c.id, partitionlog.RepairOptions{
				AcceptLoss: cluster.OffsetRanges{{To: 1000}},
			})
			if err := c.a.append(c.id, "behind the fence"); err == nil {
				t.Fatal("a fenced copy accepts an append")
			}
		})
	}
}
