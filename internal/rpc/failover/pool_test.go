package failover

import (
	"slices"
	"testing"
	"testing/synctest"
	"time"
)

// Learned addresses supplement the configured ones until the cluster stops naming them, and do not change the current
// address.
func TestLearnedControllers(t *testing.T) {
	p := NewPool([]string{"a:1"})
	check := func(learn []string, want ...string) {
		t.Helper()
		p.Learn(learn)
		if got := p.ForWatches(); !slices.Equal(got, want) {
			t.Fatalf("after %v: %v, want %v", learn, got, want)
		}
	}
	check([]string{"b:1", "c:1", "a:1"}, "a:1", "b:1", "c:1")
	p.Passed("a:1")
	p.Passed("b:1")
	check([]string{"c:1", "d:1"}, "c:1", "d:1", "a:1")
	check(nil, "a:1")
}

// An unresponsive controller is tried last, even if the others name it as the leader.
func TestSilentControllersComeLast(t *testing.T) {
	p := NewPool([]string{"a:1"})
	p.Learn([]string{"b:1", "c:1"})
	check := func(want ...string) {
		t.Helper()
		if got := p.ForCalls(); !slices.Equal(got, want) {
			t.Fatalf("calls go to %v, want %v", got, want)
		}
	}
	p.Answered("a:1", "c:1")
	check("c:1", "a:1", "b:1")
	p.Silent("c:1")
	p.Answered("a:1", "c:1")
	check("a:1", "b:1", "c:1")
	p.Answered("c:1", "")
	p.Answered("a:1", "c:1")
	check("c:1", "a:1", "b:1")
}

// Two controllers have timed out once, while they forwarded to a faulty leader. That leader then refuses every call.
func TestRefusingControllerDoesNotHideTheOthers(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := NewPool([]string{"faulty:1"})
		p.Learn([]string{"b:1", "c:1"})
		p.Silent("c:1")
		p.Silent("b:1")
		began := time.Now()
		for p.ForOneAttempt()[0] == "faulty:1" {
			p.Passed("faulty:1")
			<-time.After(time.Second)
		}
		if took := time.Since(began); took != rotateAfter {
			t.Errorf("another controller was tried after %s", took)
		}
		healthy := p.ForOneAttempt()[0]
		p.Answered(healthy, "")
		if next := p.ForOneAttempt()[0]; next != healthy {
			t.Errorf("the next attempt goes to %s, although %s has answered", next, healthy)
		}
	})
}
