package move

import (
	"testing"
	"time"

	"github.com/naradctl/naradctl-plane/internal/cluster"
)

func TestWhenTheCatchUpEnds(t *testing.T) {
	set := cluster.Settings{LagBytes: 1000, FreezeBudget: 100 * time.Millisecond, MaxPasses: 10, StallPasses: 3}
	// after is the state after one pass over a tail. A byte takes one millisecond.
	after := func(tail cluster.Bytes) State { return State{Passes: 1, Missing: tail, Bandwidth: 1000} }
	log := func(tail cluster.Bytes) Measured { return Measured{Missing: tail} }
	tree := func(tail cluster.Bytes) Measured { return Measured{Missing: tail, Rewrites: true} }
	fast := State{Passes: 1, Missing: 1000, Bandwidth: 100_000}
	type decision struct{ stop, small bool }
	again, shrinking := decision{}, decision{small: true}
	converged, givesUp := decision{stop: true, small: true}, decision{stop: true}
	for _, c := range []struct {
		name  string
		s     State
		m     Measured
		paced bool
		want  decision
	}{
		{"empty partition", State{}, log(0), false, converged},
		{"unknown bandwidth", State{}, tree(1), false, again},
		{"unverified segment", after(50), Measured{Unconfirmed: 1}, false, again},
		{"at lag_bytes", fast, log(1000), false, converged},
		{"above lag_bytes", fast, log(1001), false, again},
		{"at freeze_budget", after(150), log(100), false, converged},
		{"above freeze_budget", after(150), log(101), false, again},
		{"halved", after(100), log(50), false, shrinking},
		{"not quite halved", after(100), log(51), false, converged},
		{"not halved by a paced pass", after(100), log(51), true, shrinking},
		{"halved to a negligible tail", after(100), log(1), false, converged},
		{"at max_passes", State{Passes: 10}, log(5000), false, givesUp},
		{"halved at max_passes", State{Passes: 10, Missing: 100, Bandwidth: 1000}, log(50), false, converged},
		{"paced passes do not count", State{Passes: 10, PacedPasses: 1}, log(5000), false, again},
		{"below stall_passes", State{Passes: 4, Stalls: 2}, log(5000), false, again},
		{"at stall_passes", State{Passes: 4, Stalls: 3}, log(5000), false, givesUp},

		{"tree above freeze_budget", after(900), tree(500), false, converged},
		{"tree halved above freeze_budget", after(900), tree(101), false, shrinking},
		{"tree halved to freeze_budget", after(900), tree(100), false, converged},
		{"tree gains a fifth", after(5000), tree(4000), false, again},
		{"tree gains less", after(5000), tree(4001), false, givesUp},
		{"tree gains less in a paced pass", after(5000), tree(4001), true, again},
		{"tree with replaced files", after(5000), Measured{Missing: 5000, Rewrites: true, Skipped: true}, false, again},
		{"tree unverified", after(5000), Measured{Missing: 5000, Rewrites: true, Unconfirmed: 1}, false, again},

		{"dead source, small tail", State{Reaching: true, Passes: 1, Bandwidth: 1000}, log(1), false, shrinking},
		{"dead source, no tail", State{Reaching: true}, log(0), false, converged},
		{"dead source at max_passes", State{Reaching: true, Passes: 10}, log(5000), false, givesUp},
	} {
		var got decision
		if got.stop, got.small = endsCatchUp(c.s, c.m, set, c.paced); got != c.want {
			t.Errorf("%s: got %+v, want %+v", c.name, got, c.want)
		}
	}
}
