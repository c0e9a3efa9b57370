// Package hostclock is the clock of a lease holder. Go's monotonic clock stops during suspend, so an expired lease
// would look valid after resume.
//
// The package uses CLOCK_BOOTTIME on Linux. That clock also misses the pause of a virtual machine, so forward jumps of
// the wall clock count as elapsed time too. On other systems, only the wall clock reveals a suspend. Setting the clock
// forward can therefore expire a lease until the next heartbeat, but setting it back never extends a lease.
//
// The leader waits for expiry on the monotonic clock. A suspend can only make the leader wait longer, which is safe.
package hostclock

import (
	"sync"
	"time"
)

// minJump is the smallest difference between two clocks that counts as a jump. Smaller ones come from the delay between
// readings, or from clock slewing.
const minJump = 10 * time.Millisecond

// Clock is a monotonic clock that includes suspended time. Its zero value is ready to use, and it is safe for
// concurrent use.
type Clock struct {
	mu       sync.Mutex
	last     time.Time
	suspends time.Duration
	// missed is the elapsed time that Go's monotonic clock has not counted since the first reading.
	missed time.Duration
}

// Now is like time.Now, but includes the time during which the host was suspended. Use the result only to compare with
// other results of Now, not as a date.
func (c *Clock) Now() time.Time {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.read(time.Now(), suspended())
}

// read implements Now, given the current time and the host's total suspended time since boot.
func (c *Clock) read(now time.Time, suspends time.Duration) time.Time {
	if c.last.IsZero() {
		c.last, c.suspends = now, suspends
		return now
	}
	ahead := now.Round(0).Sub(c.last.Round(0)) - now.Sub(c.last)
	if slept := suspends - c.suspends; slept >= minJump {
		c.suspends = suspends
		ahead = max(ahead, slept)
	}
	if ahead >= minJump {
		c.missed += ahead
	}
	c.last = now
	return now.Add(c.missed)
}
