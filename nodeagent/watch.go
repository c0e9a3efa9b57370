package nodeagent

import (
	"context"
	"sync/atomic"
	"time"

	"connectrpc.com/connect/v2"
	"go.uber.org/zap"

	"github.com/naradctl/naradctl-plane/internal/backoff"
	"github.com/naradctl/naradctl-plane/internal/cluster"
	"github.com/naradctl/naradctl-plane/internal/rpc/failover"
	"github.com/naradctl/naradctl-plane/internal/rpc/wire"
	planev1 "github.com/naradctl/naradctl-plane/proto/naradplane/v1"
	"github.com/naradctl/naradctl-plane/proto/naradplane/v1/planev1connect"
)

// folder takes over what a watch brings: a whole snapshot (reset) or one whole revision.
type folder func(reset bool, rev cluster.Revision, changes []cluster.Change)

// opener opens a stream at one controller that goes on after a revision.
type opener func(ctx context.Context, at *connect.Client, after uint64) (failover.Stream, error)

// nodeWatch is about what concerns one node.
func nodeWatch(id cluster.NodeID) opener {
	return func(ctx context.Context, at *connect.Client, after uint64) (failover.Stream, error) {
		return failover.StreamOf(planev1connect.NewNodeServiceClient(at).WatchNode(ctx,
			&planev1.WatchNodeRequest{NodeId: string(id), AfterRevision: after}))
	}
}

// routesWatch is about where all partitions are.
func routesWatch(ctx context.Context, at *connect.Client, after uint64) (failover.Stream, error) {
	return failover.StreamOf(planev1connect.NewNodeServiceClient(at).WatchRoutes(ctx,
		&planev1.WatchRoutesRequest{AfterRevision: after}))
}

// watcher tells a folder what a watch brings.
type watcher struct {
	failover.Watch[cluster.Change]
	apply  folder
	failed atomic.Pointer[error]
}

func (c *Client) watch(open opener, apply folder, idle time.Duration, log *zap.Logger) *watcher {
	w := &watcher{apply: apply}
	w.Watch = failover.Watch[cluster.Change]{
		Pool: c.pool, Conns: c.conns, Open: open, Convert: wire.ChangesFromProto, Idle: idle,
	}
	w.Failed = func(err error) {
		w.failed.Store(&err)
		if failover.DetailOf(err).GetReason() == planev1.ErrorReason_ERROR_REASON_REVISION_COMPACTED {
			log.Info("watch fell behind, starting from a snapshot")
		} else {
			log.Debug("no controller accepts the watch, retrying", zap.Error(err))
		}
	}
	return w
}

// failure is why no controller had a stream the last time; nil when one has had from the start.
func (w *watcher) failure() error {
	if err := w.failed.Load(); err != nil {
		return *err
	}
	return nil
}

// run watches until ctx ends.
func (w *watcher) run(ctx context.Context) {
	for ctx.Err() == nil {
		err := w.Run(ctx, func(e failover.Event[cluster.Change]) bool {
			w.apply(e.Reset, cluster.Revision(e.Revision), e.Changes)
			return true
		})
		if ctx.Err() == nil {
			w.Failed(err)
			backoff.Sleep(ctx, time.Second)
		}
	}
}
