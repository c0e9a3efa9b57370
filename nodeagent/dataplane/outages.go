package dataplane

import (
	"sync"
	"time"

	"github.com/naradctl/naradctl-plane/internal/cluster"
)

// outageLapse is how long an outage is remembered after its latest failure. An owner that receives no appends may
// recover unnoticed.
const outageLapse = 15 * time.Second

// longOutage is the length from which an outage is more than a brief hang.
const longOutage = 5 * time.Second

// outage is a period in which every append from this agent to one owner has failed for the same reason. An attempt
// ends when its partition's queue is empty, but an outage continues. So the records that arrive later, or for the
// owner's other partitions, need not wait for keyOrderTimeout again. The zero value means no outage.
type outage struct {
	// since and last are the times of the first and the latest failure.
	since, last time.Time
	// reason is zero if the owner does not respond.
	reason cluster.Reason
}

// at returns the outage if it is still current, and otherwise the zero value.
func (o outage) at(now time.Time) outage {
	if now.Sub(o.last) > outageLapse {
		return outage{}
	}
	return o
}

// after returns the outage after the result of an append.
func (o outage) after(err error, now time.Time) outage {
	reason := cluster.ReasonOf(err)
	if err == nil || reason == cluster.ReasonFrozen || reason == cluster.ReasonNotOwner {
		return outage{} // key order: a healthy owner gives these refusals during a move
	}
	if o = o.at(now); o.since.IsZero() || o.reason != reason {
		// Key order: a brief hang must not inherit the age of another fault, such as one damaged partition.
		o = outage{since: now, reason: reason}
	}
	o.last = now
	return o
}

// length returns for how long appends have been seen to fail.
func (o outage) length() time.Duration { return o.last.Sub(o.since) }

// outages holds the outage of each owner. It is safe for concurrent use, and its zero value is empty.
type outages struct {
	// mu orders the updates. Appends to healthy owners only read byOwner.
	mu      sync.Mutex
	byOwner sync.Map // cluster.NodeID → outage
}

// of returns an owner's current outage.
func (t *outages) of(owner cluster.NodeID, now time.Time) outage {
	if o, ok := t.byOwner.Load(owner); ok {
		return o.(outage).at(now)
	}
	return outage{}
}

// note records the result of an append to an owner.
func (t *outages) note(owner cluster.NodeID, err error, now time.Time) {
	if _, failing := t.byOwner.Load(owner); err == nil && !failing {
		return
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	if o := t.of(owner, now).after(err, now); o.since.IsZero() {
		t.byOwner.Delete(owner)
	} else {
		t.byOwner.Store(owner, o)
	}
}
