package client

import (
	"context"
	"iter"
	"time"

	"connectrpc.com/connect/v2"

	"github.com/naradctl/naradctl-plane/internal/rpc/failover"
	planev1 "github.com/naradctl/naradctl-plane/proto/naradplane/v1"
	"github.com/naradctl/naradctl-plane/proto/naradplane/v1/planev1connect"
)

// WatchOptions say what is watched, and from where on.
type WatchOptions struct {
	// Topics are names; none is all topics.
	Topics []string
	// After is the revision of the last event that was handled before; zero begins with a snapshot.
	After uint64
	// Idle is how long a stream may be silent before another one is opened. Zero is 10 s; controllers send a sign of life
	// every 2 s.
	Idle time.Duration
}

// Event is one step of a watch.
type Event struct {
	// Revision is what the watcher has seen once it has handled the event; it grows with each one, but for a Reset.
	Revision uint64
	// Reset says that Changes are the whole state at Revision: what was folded before is void.
	Reset bool
	// Changes are all that the revision changed of what is watched. They may be none: then the revision has only gone on.
	Changes []*planev1.Change
}

// WatchRoutes follows nodes, topics and assignments: first the whole state, then each revision, whole and in order. It goes
// on over broken connections, and over controllers that stop, without losing a revision; when the history does not reach
// back to where it was, it goes on with a Reset. It ends with an error: ctx's own, or a refusal of the request.
//
// Leaving the loop ends the watch.
func (c *Client) WatchRoutes(ctx context.Context, o WatchOptions) iter.Seq2[Event, error] {
	return c.watchRoutes(ctx, o, nil)
}

// watchRoutes is WatchRoutes that tells each time that no controller has a stream for it. With failed set, it
// also keeps retrying after its access was revoked.
func (c *Client) watchRoutes(ctx context.Context, o WatchOptions, failed func(error)) iter.Seq2[Event, error] {
	return func(yield func(Event, error) bool) {
		w := failover.Watch[*planev1.Change]{
			Pool: c.controllers.Pool, Conns: c.conns, Revision: o.After, Idle: o.Idle,
			Open: func(ctx context.Context, at *connect.Client, after uint64) (failover.Stream, error) {
				return failover.StreamOf(planev1connect.NewNodeServiceClient(at).WatchRoutes(ctx,
					&planev1.WatchRoutesRequest{AfterRevision: after, Topics: o.Topics}))
			},
			Convert: func(changes []*planev1.Change) ([]*planev1.Change, error) { return changes, nil },
			Failed:  func(err error) { failed(public(err)) },
		}
		if failed == nil {
			w.Failed, w.EndOnRevocation = func(error) {}, true
		}
		if w.Idle <= 0 {
			w.Idle = 10 * time.Second
		}
		if err := w.Run(ctx, func(e failover.Event[*planev1.Change]) bool { return yield(Event(e), nil) }); err != nil {
			yield(Event{}, err)
		}
	}
}
