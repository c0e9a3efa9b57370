// Package hostclock is the clock that a lease runs by on the side that holds it. Go's monotonic clock stands still while a host is
// suspended, and a lease would be found valid by whoever wakes up long after it has ended.
//
// It counts suspensions, by the boot time of Linux. Of a virtual machine that is stopped from outside not even that knows; there
// the wall clock jumps ahead once somebody sets it right, and each jump ahead counts as time that has passed, too. So a wall clock
// that is set ahead ends leases until the next heartbeat, and none is prolonged by one that is set back.
//
// Who waits for another one's lease to end, as the leader does, stays with the monotonic clock: it waits longer then, which is safe.
// On other systems than Linux suspensions count once the wall clock shows them.
package hostclock

import (
	"sync"
	"time"
)

// jump is from when on a difference between two clocks is one, and not the time between reading them or a clock that is being
// adjusted.
const jump = 10 * time.Millisecond

// Clock tells the time. Its zero value is ready and safe for concurrent use.
type Clock struct {
	mu       sync.Mutex
	last     time.Time
	suspends time.Duration
	// missed is what the monotonic clock did not count since the first reading.
	missed time.Duration
}

// Now is time.Now, but its monotonic reading counts all the time that has passed. It compares with what Now returned before, and is no
// date.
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
