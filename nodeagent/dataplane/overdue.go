package dataplane

import (
	"context"
	"errors"
	"slices"
	"sync/atomic"
	"time"

	"github.com/naradctl/naradctl-plane/internal/cluster"
)

// overdueAppend is a direct append to one partition that got no response within directTimeout. Its records are queued,
// so that the producer need not wait. A slow owner still stores them, so the request continues for as long as one from
// the queue would, and the dispatcher waits for its outcome instead of sending the records a second time.
//
// The outcome is not stored. After a restart, the records are sent again.
type overdueAppend struct{ state atomic.Uint32 }

// appendOutcome is the state of an overdueAppend.
type appendOutcome uint32

const (
	appendPending appendOutcome = iota
	appendAcknowledged
	// appendNeeded means that the records must be sent.
	appendNeeded
)

// overduePoll is how often a Delivery checks a pending overdueAppend.
const overduePoll = 10 * time.Millisecond

var errOverdue = errors.New("the owner has not answered an append yet")

// outcome accepts a nil receiver, which stands for a chunk without an overdue append.
func (o *overdueAppend) outcome() appendOutcome {
	if o == nil {
		return appendNeeded
	}
	return appendOutcome(o.state.Load())
}

// cutAtOverdue returns the longest prefix of batch whose chunks have the same overdueAppend, which may be nil.
func cutAtOverdue(batch []*chunk) []*chunk {
	if i := slices.IndexFunc(batch, func(c *chunk) bool { return c.overdue != batch[0].overdue }); i >= 0 {
		return batch[:i]
	}
	return batch
}

// appendResponse is the result of dispatcher.send.
type appendResponse struct {
	errs []error
	sent time.Time
}

// sendRemote is dispatcher.send that returns after directTimeout at the latest. It then marks the chunks as overdue.
func (a *directAppender) sendRemote(steps []Step) (errs []error, sent time.Time) {
	d := a.d
	ctx, cancel := context.WithCancel(context.Background())
	response := make(chan appendResponse, 1)
	a.wg.Go(func() {
		defer cancel()
		errs, sent := d.send(ctx, max(d.s.cfg.RequestTimeout, directTimeout), closed, steps...)
		response <- appendResponse{errs, sent}
	})
	select {
	case r := <-response:
		return r.errs, r.sent
	case <-time.After(directTimeout):
	}
	d.s.peers.to(steps[0].Route).trip(errOverdue) // so that later producers do not wait for this owner
	overdue := make([]overdueAppend, len(steps))
	for i, s := range steps {
		for _, c := range s.batch {
			c.overdue = &overdue[i]
		}
	}
	a.wg.Go(func() {
		defer context.AfterFunc(d.s.life, cancel)() // a hung owner must not delay a shutdown
		d.resolve(steps[0].Route.Owner, overdue, <-response)
	})
	return answersOf(nil, len(steps), errOverdue), d.leaseNow()
}

// resolve sets the outcomes of an overdue request.
func (d *dispatcher) resolve(owner cluster.NodeID, overdue []overdueAppend, r appendResponse) {
	for i, err := range r.errs {
		outcome := appendNeeded
		// Invariants I2 and I10: only an acknowledgement within one lease removes records from the queue.
		if err = rejectLateAck(err, r.sent, d.leaseNow(), d.s.deps.LeaseTTL()); err == nil {
			outcome = appendAcknowledged
		}
		d.outages.note(owner, err, d.s.deps.Now())
		overdue[i].state.Store(uint32(outcome))
	}
}
