package main

import (
	"context"
	"slices"
	"time"

	planev1 "github.com/naradctl/naradctl-plane/proto/naradplane/v1"
)

// leaderDeadline is how long a healthy majority of the controllers may be without a leader that answers.
const leaderDeadline = 20 * time.Second

// leaderInvariant measures the time in which no leader answers although a connected majority is healthy.
type leaderInvariant struct {
	previous            time.Time
	leaderless, longest time.Duration
}

// observe takes the outcome of the next sample, and reports whether the sample has crossed leaderDeadline.
func (v *leaderInvariant) observe(at time.Time, answered, majorityHealthy bool) (violated bool) {
	step := at.Sub(v.previous)
	v.previous = at
	switch {
	case answered || !majorityHealthy:
		v.leaderless = 0
		return false
	case step > 2*probeTimeout+maxSampleGap: // a failed sample cannot take this long unless the machine was stalled
		return false
	}
	v.leaderless += step
	v.longest = max(v.longest, v.leaderless)
	return v.leaderless >= leaderDeadline && v.leaderless-step < leaderDeadline
}

// checkLeader records the outcome of a sample. leader is empty if no leader has answered.
func (r *run) checkLeader(ctx context.Context, leader string) {
	// The run has at least three voters, so the other controllers are a majority if at most one is faulty.
	faulty := r.daemons(func(d *daemon) bool {
		return !d.agent && (!d.Running() || slices.Contains(r.mu.faulty, d.Name))
	})
	answered := leader != ""
	if len(faulty) == 1 && faulty[0].Name == leader {
		// A leader on a hung disk can still answer reads. A healthy leader gets no command, because every change wakes
		// the planner, which would hide a missed wake-up.
		answered = r.commits(ctx)
	}
	// The leader of a release before 0.9 keeps leading on a hung disk.
	if r.leadership.observe(time.Now(), answered, len(faulty) <= 1) && r.Released == "" {
		r.violate("no leader has answered for %s, although a majority of the controllers is healthy", leaderDeadline)
	}
}

// commits reports whether a command that changes nothing succeeds through any controller.
func (r *run) commits(ctx context.Context) bool {
	controllers := r.daemons(isController)
	succeeded := make(chan bool, len(controllers))
	r.mu.Lock()
	addresses := addressesOf(controllers)
	r.mu.Unlock()
	for _, address := range addresses {
		go func() {
			ctx, cancel := context.WithTimeout(ctx, probeTimeout)
			defer cancel()
			_, err := r.cluster.ClientsOf(address).UpdateSettings(ctx,
				&planev1.UpdateSettingsRequest{Settings: &planev1.Settings{}})
			succeeded <- err == nil
		}()
	}
	for range addresses {
		if <-succeeded {
			return true
		}
	}
	return false
}
