package dataplane

import (
	"context"
	"time"

	"github.com/naradctl/naradctl-plane/internal/cluster"
	nodev1 "github.com/naradctl/naradctl-plane/proto/naradnode/v1"
)

// DirectRuntime replaces the goroutines and connections of direct appends in a simulation, and the goroutines of
// hand-overs. Each ctx identifies the caller: ctx is either the request's context or the context that Go passed to fn.
type DirectRuntime interface {
	// Go runs fn concurrently.
	Go(fn func(context.Context))
	// Wait returns when done is closed.
	Wait(ctx context.Context, done <-chan struct{})
	// Append calls OwnerService.Append on a node, which may be this one.
	Append(ctx context.Context, owner cluster.NodeID, req *nodev1.AppendRequest) (*nodev1.AppendResponse, error)
}

// DriveDirect enables direct appends for callers that do not use Run. It must precede the first Produce.
func (s *Service) DriveDirect(r DirectRuntime) {
	s.direct.runtime = simulatedAppends{r, s.dispatcher}
	s.direct.open.Store(true)
}

// appendRuntime performs the effects of a directAppender.
type appendRuntime interface {
	Go(fn func(context.Context))
	Wait(ctx context.Context, done <-chan struct{})
	// awaitQueues is like directAppender.awaitQueues.
	awaitQueues(ctx context.Context, chunks []*chunk)
	// send is like dispatcher.send.
	send(ctx context.Context, steps []Step) (errs []error, sent time.Time)
}

type liveAppends struct{ a *directAppender }

func (r liveAppends) Go(fn func(context.Context)) { r.a.wg.Go(func() { fn(context.Background()) }) }

func (liveAppends) Wait(_ context.Context, done <-chan struct{}) { <-done }

func (r liveAppends) awaitQueues(ctx context.Context, chunks []*chunk) { r.a.awaitQueues(ctx, chunks) }

// send ignores the caller's context, because the request also carries the records of other callers.
func (r liveAppends) send(_ context.Context, steps []Step) ([]error, time.Time) {
	if steps[0].Route.Owner != r.a.d.s.deps.Self {
		return r.a.sendRemote(steps)
	}
	// A local append always has a known outcome: the deadline ends it only before it has written anything.
	return r.a.d.send(r.a.sharedDeadline(time.Now()), directTimeout, closed, steps...)
}

type simulatedAppends struct {
	DirectRuntime
	d *dispatcher
}

// awaitQueues does not wait, because a DirectRuntime has no timer, and the caller may also drive the deliveries.
func (simulatedAppends) awaitQueues(context.Context, []*chunk) {}

func (r simulatedAppends) send(ctx context.Context, steps []Step) ([]error, time.Time) {
	sent := r.d.leaseNow()
	resp, err := r.Append(ctx, steps[0].Route.Owner, appendRequest(r.d.s.deps.Self, steps...))
	return answersOf(resp, len(steps), err), sent
}
