// Package clocks decides which wall clock may expire records. The leader counts the hosts' clocks, and each agent
// derives from the result the times by which it stamps and expires records.
//
// The package is pure. It neither reads nor sets a clock, and leases and other timeouts do not depend on it.
package clocks

import (
	"slices"
	"time"
)

// Tolerance is how far two clocks may differ and still agree. It is far longer than a heartbeat may take.
const Tolerance = time.Minute

// Agree reports whether two simultaneous wall clock readings are within Tolerance.
func Agree(a, b time.Time) bool { return a.Sub(b).Abs() <= Tolerance }

// Reading is what a wall clock showed at a moment of the local monotonic clock. The zero value is unknown.
type Reading struct{ Wall, Taken time.Time }

// Known reports whether there is a reading.
func (r Reading) Known() bool { return !r.Wall.IsZero() }

// At extrapolates the reading on the monotonic clock, so a step of the local wall clock does not affect the result.
// It returns the zero time if the reading is unknown.
func (r Reading) At(now time.Time) time.Time {
	if !r.Known() {
		return time.Time{}
	}
	return r.Wall.Add(now.Sub(r.Taken))
}

// Ballot is the clock of one daemon.
type Ballot struct {
	// Host is equal for the daemons that share a clock.
	Host string
	// Clock is unknown if the daemon is still awaited, or abstains.
	Clock Reading
	// Abstains means that the count does not wait for the daemon's clock.
	Abstains bool
}

// Vote is the result of a count. The zero value means that the awaited hosts may still decide the vote.
type Vote struct {
	// Agreed is the time of more than half of the hosts that do not abstain.
	Agreed Reading
	// Partial means that Agreed has no majority of all known hosts, including those that abstain.
	Partial bool
	// Earliest and Latest are known instead if no time has a majority.
	Earliest, Latest Reading
}

// Tied reports whether all hosts have voted or abstained, and no time has a majority.
func (v Vote) Tied() bool { return v.Earliest.Known() }

// Count returns the vote. Each host counts once, with the first of its ballots that has a clock.
//
// Invariant I9: an awaited host counts against every time, so the first host to boot cannot confirm its own clock.
func Count(ballots []Ballot, now time.Time) Vote {
	known, voted := make(map[string]bool, len(ballots)), make(map[string]bool, len(ballots))
	var times []time.Time
	for _, b := range ballots {
		known[b.Host] = true
		if b.Abstains || voted[b.Host] {
			continue
		}
		voted[b.Host] = b.Clock.Known()
		if b.Clock.Known() {
			times = append(times, b.Clock.At(now))
		}
	}
	if len(times) == 0 {
		return Vote{}
	}
	// If most clocks are close to each other, the median is one of them.
	slices.SortFunc(times, time.Time.Compare)
	median, supporters := times[(len(times)-1)/2], 0
	for _, t := range times {
		if Agree(t, median) {
			supporters++
		}
	}
	switch {
	case 2*supporters > len(voted):
		return Vote{Agreed: Reading{median, now}, Partial: 2*supporters <= len(known)}
	case len(times) < len(voted):
		return Vote{}
	}
	return Vote{Earliest: Reading{times[0], now}, Latest: Reading{times[len(times)-1], now}}
}
