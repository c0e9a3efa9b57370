package liveness

import (
	"errors"
	"testing"
	"time"
	"unsafe"

	"github.com/naradctl/naradctl-plane/internal/cluster"
)

const deadAfter = 30 * time.Second

// stepped returns at with its wall clock reading shifted and its monotonic reading unchanged.
func stepped(t *testing.T, at time.Time, by time.Duration) time.Time {
	t.Helper()
	out := at
	// The first word of a time with a monotonic reading holds the wall's seconds above 30 bits of nanoseconds.
	*(*uint64)(unsafe.Pointer(&out)) += uint64(by/time.Second) << 30
	if out.Sub(at) != 0 || out.Round(0).Sub(at.Round(0)) != by {
		t.Fatalf("%s stepped by %s is %s", at, by, out)
	}
	return out
}

// Stepping the leader's wall clock by an hour in either direction does not change when a node is declared dead.
func TestExpiryIgnoresTheWallClock(t *testing.T) {
	now := time.Now()
	for _, step := range []time.Duration{-time.Hour, 0, time.Hour} {
		for _, silence := range []time.Duration{0, deadAfter - time.Millisecond, deadAfter} {
			c := NewTracker(Config{DeadAfter: deadAfter}, nil)
			c.Registered(cluster.Node{ID: "a", Incarnation: 3}, now)
			v := c.Expire([]cluster.Node{{ID: "a", Incarnation: 3, Status: cluster.NodeAlive}},
				stepped(t, now.Add(silence), step))
			if dead := len(v) == 1; dead != (silence >= c.cfg.DeadAfter) {
				t.Errorf("silent for %s, the clock stepped by %s: verdicts %v", silence, step, v)
			}
		}
	}
}

// A stale node record does not change the session.
func TestI10ObservationNeverGoesBack(t *testing.T) {
	now := time.Now()
	s := NewTracker(Config{}, nil)
	n := cluster.Node{ID: "a", Incarnation: 5, Status: cluster.NodeAlive}
	s.observe(n, now).deathProposed = true
	older := n
	older.Incarnation = 4
	s.observe(older, now)
	if e := s.observe(n, now); !e.deathProposed {
		t.Fatal("an older record took the verdict back")
	}
	dead := n
	dead.Status = cluster.NodeDead
	s.observe(dead, now)
	if e := s.observe(n, now); !e.dead {
		t.Fatal("an older record raised the dead")
	}
}

// Reachable daemons are dialled rarely: about thirty dials per second for a thousand agents.
func TestDialsAreFew(t *testing.T) {
	k, now := &Contact{}, time.Now()
	for range 100 {
		k.record(k.registrations, cluster.Expiry{}, nil, now, dialEvery)
		if wait := k.due.Sub(now); wait < 30*time.Second {
			t.Fatalf("who answers is dialled again after %s", wait)
		}
	}
	for range 100 {
		k.record(k.registrations, cluster.Expiry{}, errors.New("timeout"), now, dialEvery)
	}
	if wait := k.due.Sub(now); wait < 10*time.Second {
		t.Errorf("who never answers is dialled again after %s", wait)
	}
}
