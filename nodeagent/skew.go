package nodeagent

import (
	"sync/atomic"
	"time"

	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/naradctl/naradctl-plane/internal/faults"
)

// maxSkew is how far the node's clock may differ from the leader's before its retention counts as unconfirmed. It is
// far longer than a heartbeat may take.
const maxSkew = time.Minute

// clockCheck compares the local wall clock with the leader's. The leader's time is extrapolated on the monotonic clock,
// which reveals a local clock step immediately, even without contact. The zero value is ready, and safe for concurrent
// use.
type clockCheck struct{ last atomic.Pointer[leaderTime] }

// leaderTime is the time in a heartbeat's response, and when that response arrived.
type leaderTime struct{ reported, received time.Time }

// observe records the leader's time. An older leader reports no time, and this node's clock is then assumed correct.
func (c *clockCheck) observe(reported *timestamppb.Timestamp) {
	t := leaderTime{faults.Now().Round(0), time.Now()}
	if reported != nil {
		t.reported = reported.AsTime()
	}
	c.last.Store(&t)
}

// skew returns how far the wall clock is ahead of the leader's. It is zero up to maxSkew, and before any heartbeat.
func (c *clockCheck) skew() time.Duration {
	t := c.last.Load()
	if t == nil {
		return 0
	}
	if d := faults.Now().Sub(t.reported.Add(time.Since(t.received))); d.Abs() > maxSkew {
		return d
	}
	return 0
}

// confirmed reports whether the wall clock is known to agree with the leader's.
func (c *clockCheck) confirmed() bool { return c.last.Load() != nil && c.skew() == 0 }

// MayExpire reports whether records may be deleted by their age now. The log store asks before each deletion.
//
// Invariant I9: a clock that is ahead would expire every record. Only a nearly full disk justifies that risk.
func (a *Agent) MayExpire() bool {
	a.mu.Lock()
	defer a.mu.Unlock()
	return a.mu.nearlyFull || a.session.clock.confirmed()
}
