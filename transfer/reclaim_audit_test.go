package transfer_test

import (
	"context"
	"net/http"
	"path"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/naradctl/naradctl-plane/internal/cluster"
	storagev1 "github.com/naradctl/naradctl-plane/proto/naradplane/storage/v1"
	"github.com/naradctl/naradctl-plane/test/rig/eventually"
	"github.com/naradctl/naradctl-plane/test/rig/must"
	"github.com/naradctl/naradctl-plane/transfer"
	"github.com/naradctl/naradctl-plane/transfer/move"
	"github.com/naradctl/naradctl-plane/transfer/store"
)

// ReportAudit implements transfer.AuditReporter.
func (n nodePlane) ReportAudit(_ context.Context, p cluster.PartitionID, m cluster.MoveID, a cluster.Audit) error {
	result := n.p.apply(&storagev1.ReportAudit{
		Partition: ref(p), MoveId: uint64(m), NodeId: string(n.node), State: uint32(a.State), Detail: a.Detail,
	})
	if result.Err != nil {
		return result.Err
	}
	return nil
}

// auditCase is a partition of 40 records in four segments on a, which is about to move to b.
type auditCase struct {
	*testing.T
	p    *plane
	a, b *node
	id   cluster.PartitionID
	want []string
	move cluster.MoveID
	// status, if not zero, is b's response to all audit requests.
	status atomic.Int32
}

func newAuditCase(t *testing.T) *auditCase {
	c := &auditCase{T: t}
	c.p, c.a, c.b = hosts(t)
	c.a.segment = 8 << 10
	c.b.wrap = func(next http.Handler) http.Handler {
		return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			if status := c.status.Load(); status != 0 && strings.Contains(r.URL.Path, "AuditService") {
				w.WriteHeader(int(status))
				return
			}
			next.ServeHTTP(w, r)
		})
	}
	c.id = partition(c.a, c.b)
	c.want = fill(t, c.a, c.id, "r", 40, 1000)
	return c
}

// flip moves the partition to b, and holds the audit until resume is called.
func (c *auditCase) flip() {
	c.status.Store(http.StatusServiceUnavailable)
	c.move = c.p.setTarget(c.id, "b")
	moved(c.T, c.p, c.id, "b")
	eventually.Holds(c.T, "a has closed its copy", func() bool { return len(c.a.source.Ended()) == 1 })
}

func (c *auditCase) resume() { c.status.Store(0) }

// ends waits for the result in the history of moves.
func (c *auditCase) ends(state cluster.AuditState, detail string) {
	c.Helper()
	eventually.Holds(c.T, "the audit has ended", func() bool { return c.p.record(c.move).Audit != cluster.Audit{} })
	if got := c.p.record(c.move).Audit; got.State != state || !strings.Contains(got.Detail, detail) {
		c.Fatalf("the audit is %+v, want %s with %q", got, state, detail)
	}
}

func (c *auditCase) reclaimed() {
	c.Helper()
	eventually.Holds(c.T, "a has deleted its copy", c.a.empty)
}

// retained checks that a further step of the reclaim deletes nothing.
func (c *auditCase) retained() {
	c.Helper()
	done, _, _ := c.a.reclaimer(c.a.store).Step(c.Context(), c.a.source.Ended()[0])
	if done || len(c.a.copies()) != 1 {
		c.Fatalf("the source's copy was deleted: %v", c.a.copies())
	}
}

func flipOneBit(b []byte) []byte {
	b[len(b)/2] ^= 1
	return b
}

var segmentDamage = map[string]func([]byte) []byte{
	"bit flip":  flipOneBit,
	"truncated": func(b []byte) []byte { return b[:len(b)/3] },
	"emptied":   func([]byte) []byte { return nil },
	"zeroed":    func(b []byte) []byte { return make([]byte, len(b)) },
	"deleted":   nil,
}

func damageSegment(n *node, dir string, index int, do func([]byte) []byte) (name string) {
	file := segmentsIn(n.t, n.fs, dir)[index]
	if do == nil {
		must.OK(n.t, n.fs.Remove(file))
	} else {
		change(n.t, n.fs, file, do)
	}
	return path.Base(file)
}

func TestI5StagedDamageIsFoundBeforeTheFlip(t *testing.T) {
	for name, do := range segmentDamage {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			c := newAuditCase(t)
			var once atomic.Bool
			c.b.before(move.Verifying.String(), func() error {
				if !once.Swap(true) {
					damageSegment(c.b, "store/staging", 1, do)
				}
				return nil
			})
			c.flip()
			exactly(t, c.b, c.id, c.want)
			c.resume()
			c.ends(cluster.AuditPassed, "")
		})
	}
}

func TestI9AuditRepairsWhatArrivedDamaged(t *testing.T) {
	for name, do := range segmentDamage {
		for _, index := range []int{0, 2, 3} {
			for when, restart := range map[string]bool{"open": false, "reopened": true} {
				t.Run(path.Join(name, itoa(uint64(index)), when), func(t *testing.T) {
					t.Parallel()
					c := newAuditCase(t)
					c.flip()
					file := damageSegment(c.b, "store/partitions", index, do)
					c.retained()
					if restart {
						must.OK(t, c.b.store.Close(c.id)) // the watch opens it again
						c.a.restart()
					}
					c.resume()
					c.ends(cluster.AuditRepaired, file)
					c.reclaimed()
					exactly(t, c.b, c.id, append(c.want, fill(t, c.b, c.id, "later", 5, 10)...))
				})
			}
		}
	}
}

func TestAuditKeepsRecordsAppendedSinceTheMove(t *testing.T) {
	c := newAuditCase(t)
	c.flip()
	c.want = append(c.want, fill(t, c.b, c.id, "later", 5, 10)...)
	file := damageSegment(c.b, "store/partitions", 3, flipOneBit)
	c.resume()
	c.ends(cluster.AuditRepaired, file)
	exactly(t, c.b, c.id, c.want)
}

// Checksums cannot reveal a segment that is intact but belongs to another log.
func TestI9AuditMismatchKeepsTheCopy(t *testing.T) {
	c := newAuditCase(t)
	_, stranger, unused := hosts(t)
	stranger.segment = c.a.segment
	fill(t, stranger, partition(stranger, unused), "x", 40, 1000)
	var foreign []byte
	damageSegment(stranger, "store/partitions", 1, func(b []byte) []byte {
		foreign = slices.Clone(b)
		return b
	})
	c.flip()
	file := damageSegment(c.b, "store/partitions", 1, func([]byte) []byte { return foreign })
	c.resume()
	c.ends(cluster.AuditFailed, file+": the owner has a different record 10")
	eventually.Holds(t, "the result is journaled", func() bool {
		return len(c.a.reclaim.OpenAudits()) == 1 && c.a.reclaim.OpenAudits()[0].Marker.Audit == cluster.AuditFailed
	})
	c.a.restart()
	eventually.Holds(t, "a has resolved its marker", func() bool { return len(c.a.source.Ended()) == 1 })
	c.retained()
}

func TestAuditPassesDespiteDamageOnTheSource(t *testing.T) {
	for name, do := range segmentDamage {
		for _, index := range []int{0, 1, 3} {
			t.Run(path.Join(name, itoa(uint64(index))), func(t *testing.T) {
				t.Parallel()
				c := newAuditCase(t)
				c.flip()
				damageSegment(c.a, "store/partitions", index, do)
				c.resume()
				c.ends(cluster.AuditPassed, "")
				c.reclaimed()
				exactly(t, c.b, c.id, c.want)
			})
		}
	}
}

func TestAuditExemptsExpiredSegments(t *testing.T) {
	c := newAuditCase(t)
	c.flip()
	l, err := c.b.store.Log(c.id)
	must.OK(t, err)
	c.a.retention.Store(int64(time.Hour))
	l.SetRetention(time.Hour)
	must.OK(t, c.b.store.EnforceRetention())
	if l.LogStart() != 40 {
		t.Fatalf("the log starts at %d", l.LogStart())
	}
	c.resume()
	c.ends(cluster.AuditPassed, "")
	c.reclaimed()
}

func TestAuditFollowsALaterMove(t *testing.T) {
	for _, next := range []cluster.NodeID{"a", "c"} {
		t.Run("to "+string(next), func(t *testing.T) {
			c := newAuditCase(t)
			newNode(t, c.p, "c").start()
			c.flip() // b never answers an audit
			c.p.setTarget(c.id, next)
			moved(t, c.p, c.id, next)
			c.ends(cluster.AuditPassed, "")
			eventually.Holds(t, "a has deleted its old copy", func() bool {
				return !slices.ContainsFunc(c.a.copies(), func(k store.Copy) bool { return !k.Open })
			})
		})
	}
}

func TestMoveToAnOlderAgentIsNotAudited(t *testing.T) {
	c := newAuditCase(t)
	c.flip()
	c.status.Store(http.StatusNotFound)
	c.ends(cluster.AuditNone, "a release without audits")
	c.reclaimed()
}

// shiftedRuntime is a Runtime whose clock a test advances.
type shiftedRuntime struct {
	transfer.Runtime
	by time.Duration
}

func (r *shiftedRuntime) Now() time.Duration { return r.Runtime.Now() + r.by }

func TestAuditStallsWithoutTheOwnerAndResumes(t *testing.T) {
	c := newAuditCase(t)
	c.flip()
	inc, _ := c.b.session()
	c.b.kill()
	c.p.markDead("b", inc)
	r := c.a.reclaimer(c.a.store)
	clock := &shiftedRuntime{Runtime: r.Runtime}
	r.Runtime = clock
	for _, want := range []string{"", "the owner is dead"} {
		done, _, err := r.Step(t.Context(), c.a.source.Ended()[0])
		if open := r.OpenAudits(); done || err != nil || len(open) != 1 || open[0].Stalled != want {
			t.Fatalf("after %s: done %t, audits %+v: %v", clock.by, done, open, err)
		}
		clock.by += time.Minute
	}
	c.resume()
	c.b.start()
	c.ends(cluster.AuditPassed, "")
	c.reclaimed()
}

func TestI9AuditDoesNotTakeTheOwnersWordForExpiry(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newAuditCase(t)
		c.flip()
		c.expire() // the topic has no retention
		c.resume()
		c.ends(cluster.AuditFailed, "the owner lacks record 0, which has not expired")
		c.retained()
	})
}
