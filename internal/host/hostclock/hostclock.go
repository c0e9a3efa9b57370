// Package hostclock is the clock of a lease holder. Go's monotonic clock stops during suspend, so an expired lease
// would look valid after resume.
//
// It uses CLOCK_BOOTTIME on Linux. That clock also misses the pause of a virtual machine, so forward jumps of the
// wall clock count as elapsed time too; on other systems only those do. Setting the clock forward can therefore
// expire a lease until the next heartbeat, but setting it back never extends one.
//
// The leader waits for expiry on the monotonic clock. That can only make it wait longer, which is safe.
package hostclock

import (
	"sync"
	"time"
)

// jump is from when on a difference between two clocks is one, and not the time between reading them or a clock that is
// being adjusted.
const jump = 10 * time.Millisecond

// Clock tells the time. Its zero value is ready and safe for concurrent use.
type Clock struct {
	mu       sync.Mutex
	last     time.Time
	suspends time.Duration
	// missed is what the monotonic clock did not count since the first reading.
	missed time.Duration
}

// Now is time.Now, but its monotonic reading counts all the time that has passed. It compares with what Now returned
// before, and is no date.
func (c *Clock) Now() time.Time {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.read(time.Now(), suspended())
}

// read takes a reading of the time and of how long the host has been suspended since it started.
func (c *Clock) read(now time.Time, suspends time.Duration) time.Time {
	if c.last.IsZero() {
		c.last, c.suspends = now, suspends
		return now
	}
	ahead := now.Round(0).Sub(c.last.Round(0)) - now.Sub(c.last)
	if slept := suspends - c.suspends; slept >= jump {
		c.suspends = suspends
		ahead = max(ahead, slept)
	}
	if ahead >= jump {
		c.missed += ahead
	}
	c.last = now
	return now.Add(c.missed)
}
