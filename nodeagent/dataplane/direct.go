package dataplane

import (
	"context"
	"sync"
	"sync/atomic"
	"time"

	"github.com/naradctl/naradctl-plane/internal/cluster"
)

// directTimeout is how long a producer waits for a hung owner before its records are queued instead. An owner that
// has stopped or is frozen refuses immediately.
const directTimeout = time.Second

// directAppender appends records at their owners without going through the ingress queue. It batches per owner and
// upholds the agent's part of the key order rule; see the package documentation for both.
//
// Records that are not acknowledged in time are queued. See overdueAppend for how that avoids duplicates.
type directAppender struct {
	d       *dispatcher
	wg      sync.WaitGroup
	runtime appendRuntime
	// open is set by Run or DriveDirect. Until then, all records go through the queue.
	open atomic.Bool

	mu sync.Mutex
	// pending has an entry for each owner with a request in flight.
	pending map[cluster.NodeID]*pendingBatch
	// backoffs has an entry for each owner for which awaitQueues has timed out.
	backoffs map[cluster.NodeID]ownerBackoff
	// Requests share one deadline until it is renewed, because a timer per request wakes a thread each time.
	deadline context.Context
	cancel   context.CancelFunc
	renewed  time.Time
}

// pendingBatch collects the calls that arrive while a request is in flight.
type pendingBatch struct {
	calls []*appendCall
	bytes uint64
}

// appendCall is the part of one Produce call that goes to one owner.
type appendCall struct {
	owner  cluster.NodeID
	chunks []*chunk
	size   uint64
	done   chan struct{}
}

// append sends chunks to their owners and returns those that were not acknowledged.
func (a *directAppender) append(ctx context.Context, chunks []*chunk) []*chunk {
	if !a.open.Load() {
		return chunks
	}
	byOwner := map[cluster.NodeID]*appendCall{}
	var calls []*appendCall // in a deterministic order
	for _, c := range chunks {
		if route, ok := a.route(c.partition); ok {
			call := byOwner[route.Owner]
			if call == nil {
				call = &appendCall{owner: route.Owner, done: make(chan struct{})}
				calls = append(calls, call)
				byOwner[route.Owner] = call
			}
			call.chunks = append(call.chunks, c)
			call.size += c.size
		}
	}
	for _, call := range calls {
		switch {
		case !a.submit(call.owner, call):
		case len(calls) == 1:
			a.send(ctx, call.owner, call)
		default:
			a.runtime.Go(func(ctx context.Context) { a.send(ctx, call.owner, call) })
		}
	}
	for _, call := range calls {
		a.runtime.Wait(ctx, call.done)
	}
	var left []*chunk
	for _, c := range chunks {
		if !c.appended {
			left = append(left, c)
		}
	}
	return left
}

// route returns a partition's route, and whether it can take a direct append now.
func (a *directAppender) route(p cluster.PartitionID) (Route, bool) {
	route, available := a.ownerAvailable(p)
	return route, available && a.d.s.in.idle(p) // key order: never overtake queued records
}

// ownerAvailable returns a partition's route, and whether the owner is expected to acknowledge an append.
func (a *directAppender) ownerAvailable(p cluster.PartitionID) (Route, bool) {
	d := a.d
	s := d.situationOf(p, retryState{})
	next, _ := decide(retryState{}, s, d.s.cfg.RerouteAfter)
	// An owner with a hung disk answers the circuit breaker's probes, but each append would delay its producer.
	hung := s.outage.reason == 0 && s.outage.length() >= longOutage
	return s.route, next.action == actSend && !s.route.Granted && !d.isStuck(p) && !hung
}

// submit adds a call to the owner's pending batch. It returns true if no request is in flight: the caller then sends.
func (a *directAppender) submit(owner cluster.NodeID, call *appendCall) bool {
	a.mu.Lock()
	defer a.mu.Unlock()
	b, inFlight := a.pending[owner]
	switch {
	case !inFlight:
		a.pending[owner] = &pendingBatch{}
	case len(b.calls) > 0 && b.bytes+call.size > batchBytes:
		close(call.done) // the batch is full, so the records are queued
	default:
		b.calls = append(b.calls, call)
		b.bytes += call.size
	}
	return !inFlight
}

// flush sends the owner's pending batch in the background.
func (a *directAppender) flush(owner cluster.NodeID) {
	a.mu.Lock()
	defer a.mu.Unlock()
	b := a.pending[owner]
	if len(b.calls) == 0 {
		delete(a.pending, owner)
		return
	}
	a.pending[owner] = &pendingBatch{}
	a.runtime.Go(func(ctx context.Context) { a.send(ctx, owner, b.calls...) })
}

// send performs the calls as one request, and then flushes the calls that arrived meanwhile.
func (a *directAppender) send(ctx context.Context, owner cluster.NodeID, calls ...*appendCall) {
	stepOf := map[cluster.PartitionID]int{}
	var steps []Step
	for _, call := range calls {
		for _, c := range call.chunks {
			i, ok := stepOf[c.partition]
			if !ok {
				route, available := a.route(c.partition)
				if !available || route.Owner != owner {
					continue
				}
				i = len(steps)
				stepOf[c.partition] = i
				steps = append(steps, Step{Route: route})
			}
			steps[i].batch = append(steps[i].batch, c)
		}
	}
	if len(steps) > 0 {
		a.perform(ctx, steps)
	}
	for _, call := range calls {
		close(call.done)
	}
	a.flush(owner)
}

// sharedDeadline returns a context that ends between one and two directTimeouts from now.
func (a *directAppender) sharedDeadline(now time.Time) context.Context {
	a.mu.Lock()
	defer a.mu.Unlock()
	if a.deadline == nil || now.Sub(a.renewed) > directTimeout {
		a.deadline, a.cancel = context.WithTimeout(context.Background(), 2*directTimeout)
		a.renewed = now
	}
	return a.deadline
}

// perform sends one request and marks the acknowledged chunks.
func (a *directAppender) perform(ctx context.Context, steps []Step) {
	d := a.d
	errs, sent := a.runtime.send(ctx, steps)
	now, ttl := d.leaseNow(), d.s.deps.LeaseTTL()
	for i, s := range steps {
		err := rejectLateAck(errs[i], sent, now, ttl)
		d.outages.note(s.Route.Owner, err, d.s.deps.Now())
		if err != nil {
			d.noteFailure(s.Route, err)
			continue
		}
		for _, c := range s.batch {
			c.appended = true
			d.s.Stats.Delivered.Add(uint64(len(c.records)))
		}
	}
}
