package transfer_test

import (
	"fmt"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/naradctl/naradctl-plane/internal/cluster"
	"github.com/naradctl/naradctl-plane/test/rig/eventually"
	"github.com/naradctl/naradctl-plane/transfer/store"
)

// crashInjector crashes the source's goroutine once, at the k-th hook call before or after an effect.
type crashInjector struct {
	mu   sync.Mutex
	left int
	at   string
}

func (s *crashInjector) observe(effect string, after bool) error {
	if effect == "wait" {
		return nil // waits change nothing, and their number varies between runs
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	s.left--
	if s.left != -1 {
		return nil
	}
	s.at = "before " + effect
	if after {
		s.at = "after " + effect
	}
	return errCrash
}

// where returns the point at which the source crashed, or "" if it has not.
func (s *crashInjector) where() string {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.at
}

func (s *crashInjector) struck() bool { return s.where() != "" }

// firstFlipLost drops the destination's requests during the first handoff, so that the source has to revoke it. Later
// handoffs flip.
func firstFlipLost(p *plane, id cluster.PartitionID) {
	p.setFault(func(n cluster.NodeID, method string, after bool) error {
		if n != "b" || after || (method != "CompleteMove" && method != "RevokeHandoff") {
			return nil
		}
		if a := p.assignment(id); a.Granted && a.Handoff == 1 {
			return errUnreachable
		}
		return nil
	})
}

// I1, I2, I6, I7: the source crashes before and after each of its effects in turn, and loses its unsynced data. There
// are three scenarios: a direct flip, a revoked first freeze, and a move that is cancelled while frozen and then
// restarted. The source accepts no writes to a marked partition until it has registered. Then the move ends, the owner
// has every acknowledged record, and the source deletes its copy.
func TestSourceDiesAroundEveryEffect(t *testing.T) {
	var mu sync.Mutex
	hit := map[string]bool{}
	// Which effects occur depends on timing, so repeat until every one has been hit.
	missing := func() (out []string) {
		for _, effect := range []string{"granting", "freezing", "answer", "revoking", "thawing", "redirecting",
			"frozen", "unmarking"} {
			for _, when := range []string{"before ", "after "} {
				if !hit[when+effect] {
					out = append(out, when+effect)
				}
			}
		}
		return out
	}
	for turn := 0; turn < 5 && len(missing()) > 0 && !t.Failed(); turn++ {
		sourceDiesEachWay(t, func(where string) {
			mu.Lock()
			defer mu.Unlock()
			hit[where] = true
		})
	}
	if left := missing(); len(left) > 0 {
		t.Errorf("no source died %v", left)
	}
}

// sourceDiesEachWay runs the three scenarios with a crash at every point, and calls died with each point.
func sourceDiesEachWay(t *testing.T, died func(where string)) {
	t.Run("ways", func(t *testing.T) {
		for name, drive := range map[string]func(p *plane, id cluster.PartitionID) (cancel cluster.MoveID){
			"flips": func(p *plane, id cluster.PartitionID) cluster.MoveID {
				p.setTarget(id, "b")
				return 0
			},
			"revoked": func(p *plane, id cluster.PartitionID) cluster.MoveID {
				firstFlipLost(p, id)
				p.setTarget(id, "b")
				return 0
			},
			"cancelled": func(p *plane, id cluster.PartitionID) cluster.MoveID {
				firstFlipLost(p, id)
				return p.setTarget(id, "b")
			},
		} {
			t.Run(name, func(t *testing.T) {
				t.Parallel()
				for k := 0; ; k++ {
					s := &crashInjector{left: k}
					synctest.Test(t, func(t *testing.T) { sourceDies(t, s, drive) })
					if !s.struck() {
						t.Logf("%d moments", k)
						return
					}
					died(s.where())
					if k > 200 {
						t.Fatal("there is no end of effects")
					}
				}
			})
		}
	})
}

// sourceDies runs one move, in which the source crashes if the injector's point is reached.
func sourceDies(t *testing.T, s *crashInjector, drive func(*plane, cluster.PartitionID) cluster.MoveID) {
	t.Helper()
	p, a, b := hosts(t)
	a.observeSource = s.observe
	b.settings.HandoffTTL = 60 * time.Millisecond
	id := partition(a, b)
	acked := fill(t, a, id, "r", 20, 500)
	cancel := drive(p, id)
	restarted, n := false, 0
	// try appends to a node and records the value if it is acknowledged.
	try := func(x *node) {
		if v := fmt.Sprintf("during-%d", n); x.append(id, v) == nil {
			acked = append(acked, v)
			n++
		}
	}
	done := func() bool {
		if s.struck() && !restarted {
			restarted = true
			a.kill()
			a.boot()
			if err := a.append(id, "unfenced"); err == nil && len(a.source.Marked()) > 0 {
				t.Errorf("died %s: it accepts a marked partition's append before it has registered", s.where())
			}
			a.register()
		}
		if cancel != 0 && p.assignment(id).Granted {
			p.cancel(id, cancel)
			cancel = 0
		}
		if x := p.assignment(id); cancel == 0 && x.Owner == "a" && !x.Moving() && len(a.source.Marked()) == 0 {
			p.setTarget(id, "b")
		}
		try(a)
		try(b)
		return p.settled(id, "b") && a.empty()
	}
	eventually.Holds(t, fmt.Sprintf("the end of a move whose source died %q", s.where()), done)
	checkHolds(t, b, id, acked)
	if err := b.append(id, "later"); err != nil {
		t.Errorf("died %s: append at the new owner: %v", s.where(), err)
	}
	if copies := b.copies(); len(copies) != 1 || copies[0].Place != store.Active {
		t.Errorf("died %s: copies at the new owner: %+v", s.where(), copies)
	}
	a.kill()
	b.kill()
}
