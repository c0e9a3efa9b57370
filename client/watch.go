package client

import (
	"context"
	"iter"
	"time"

	"connectrpc.com/connect/v2"
	"google.golang.org/protobuf/reflect/protoreflect"

	"github.com/naradctl/naradctl-plane/internal/rpc/failover"
	planev1 "github.com/naradctl/naradctl-plane/proto/naradplane/v1"
	"github.com/naradctl/naradctl-plane/proto/naradplane/v1/planev1connect"
)

// WatchOptions select the topics to watch and the revision to start from.
type WatchOptions struct {
	// Topics holds the names of the topics to watch. Empty means all.
	Topics []string
	// After resumes the watch after this revision, that of the last event handled. Zero starts with a snapshot.
	After uint64
	// Idle is how long a stream may be silent before it is reopened. Zero means 10 s. Controllers send a keep-alive
	// every 2 s.
	Idle time.Duration
}

// Event is one step of a watch.
type Event struct {
	// Revision is the watcher's position after this event. It increases with every event except a Reset.
	Revision uint64
	// Reset reports that Changes hold the whole state at Revision. Discard the state built from earlier events.
	Reset bool
	// Changes holds the revision's changes to the watched records. It is empty if only the revision has advanced.
	Changes []*planev1.Change
}

// WatchRoutes streams nodes, topics and assignments: first a snapshot, then each revision, complete and in order. It
// resumes after a broken connection or a controller failure without losing a revision. If its revision has been
// compacted, or a named topic is missing or newer than that revision, it resumes with a Reset. It ends with ctx's
// error, or with an error if the request is refused. A failed TLS handshake ends it only before the first event: a
// running watch outlasts an expired certificate.
//
// Leaving the loop ends the watch.
func (c *Client) WatchRoutes(ctx context.Context, o WatchOptions) iter.Seq2[Event, error] {
	return func(yield func(Event, error) bool) {
		watching, end := context.WithCancelCause(ctx)
		defer end(nil)
		var attempts retries
		running := false
		failed := func(err error) {
			if err := attempts.permanent(err); err != nil && (!running || DetailOf(err) != nil) {
				end(err)
			}
		}
		for e, err := range c.watchRoutes(watching, o, "", failed, nil) {
			if err != nil && ctx.Err() == nil && watching.Err() != nil {
				err = context.Cause(watching)
			}
			attempts, running = retries{}, true
			if !yield(e, err) {
				return
			}
		}
	}
}

// purposeHeader names the request that a watch finds the agents for, so that a refusal can name the missing permission.
const purposeHeader = "Naradplane-Purpose"

// watchRoutes implements WatchRoutes. It calls failed whenever no controller provides a stream. purpose is set only for
// the client's internal routing watches (see purposeHeader). reconnecting, unless nil, is called before each stream
// is opened, and returns true to request a snapshot.
func (c *Client) watchRoutes(
	ctx context.Context, o WatchOptions, purpose protoreflect.FullName, failed func(error), reconnecting func() bool,
) iter.Seq2[Event, error] {
	return func(yield func(Event, error) bool) {
		w := failover.Watch[*planev1.Change]{
			Pool: c.controllers.Pool, Conns: c.conns, Revision: o.After, Idle: o.Idle, Cluster: c.learner.Cluster,
			Open: func(ctx context.Context, at *connect.Client, after uint64) (failover.Stream, error) {
				if reconnecting != nil && reconnecting() {
					after = 0
				}
				if purpose != "" {
					var info *connect.CallInfo
					ctx, info = connect.NewClientContext(ctx)
					info.RequestHeader().Set(purposeHeader, string(purpose))
				}
				return failover.StreamOf(planev1connect.NewNodeServiceClient(at).WatchRoutes(ctx,
					&planev1.WatchRoutesRequest{AfterRevision: after, Topics: o.Topics}))
			},
			Convert: func(changes []*planev1.Change) ([]*planev1.Change, error) { return changes, nil },
			Failed:  func(err error) { failed(public(err)) },

			EndOnRevocation: true,
		}
		if w.Idle <= 0 {
			w.Idle = 10 * time.Second
		}
		if err := w.Run(ctx, func(e failover.Event[*planev1.Change]) bool { return yield(Event(e), nil) }); err != nil {
			yield(Event{}, err)
		}
	}
}
