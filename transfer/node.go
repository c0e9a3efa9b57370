package transfer

import (
	"cmp"
	"context"
	"fmt"
	"net/http"
	"time"

	"connectrpc.com/connect/v2"
	"connectrpc.com/connect/v2/connecthttp"
	"go.uber.org/zap"

	"github.com/naradctl/naradctl-plane/internal/cluster"
	"github.com/naradctl/naradctl-plane/internal/rpc/wire"
	"github.com/naradctl/naradctl-plane/internal/telemetry/tracing"
	"github.com/naradctl/naradctl-plane/proto/naradnode/v1/nodev1connect"
	"github.com/naradctl/naradctl-plane/transfer/store"
)

// Node is what all that works on a node's moves has in common. Fields without a remark are required.
type Node struct {
	ID      cluster.NodeID
	Store   store.PartitionStore
	Control ControlPlane
	Journal Journal
	// HTTP dials other nodes for RPCs and bulk reads. It must have no overall time-out: time-outs are on
	// no progress.
	HTTP *http.Client
	// BaseURL makes a URL from a node's address; nil is "http://" + address.
	BaseURL func(address string) string
	// Log may be nil.
	Log *zap.Logger
	// Cluster, when set, returns the id of the cluster that the node is in, from which traces take theirs.
	Cluster func() cluster.ClusterID
	// Runtime is what moves run on; nil is Goroutines().
	Runtime Runtime
	// CallTimeout bounds a call to the control plane; zero is 5 s.
	CallTimeout time.Duration
}

// complete checks a node, and sets what may be left out.
func (n *Node) complete() error {
	if n.Store == nil || n.Control == nil || n.Journal == nil || n.HTTP == nil {
		return cluster.Invalid("node", "store, control, journal and http are required")
	}
	if n.BaseURL == nil {
		n.BaseURL = func(address string) string { return "http://" + address }
	}
	n.Log = cmp.Or(n.Log, zap.NewNop())
	n.Runtime = cmp.Or(n.Runtime, Goroutines())
	n.CallTimeout = cmp.Or(n.CallTimeout, defaultCallTimeout)
	return nil
}

// call bounds a call to the control plane.
func (n *Node) call(ctx context.Context) (context.Context, context.CancelFunc) {
	return n.Runtime.Timeout(ctx, n.CallTimeout)
}

// readMove is ReadMove within the time of a call.
func (n *Node) readMove(ctx context.Context, p cluster.PartitionID, move cluster.MoveID) (MoveView, error) {
	ctx, cancel := n.call(ctx)
	defer cancel()
	v, err := n.Control.ReadMove(ctx, p, move)
	if err != nil {
		return v, fmt.Errorf("read move %d of %s: %w", move, p, err)
	}
	return v, nil
}

// traced makes what is done with the context a part of the move's trace.
func (n *Node) traced(ctx context.Context, move cluster.MoveID) context.Context {
	if n.Cluster == nil || !tracing.On() {
		return ctx
	}
	return tracing.WithMove(ctx, string(n.Cluster()), uint64(move))
}

// logOf returns a log whose lines name a move.
func (n *Node) logOf(p cluster.PartitionID, move cluster.MoveID) *zap.Logger {
	return n.Log.WithLazy(zap.Stringer("partition", p), zap.Uint64("move_id", uint64(move)))
}

// peer is the source's side of a move on another node.
type peer struct {
	nodev1connect.TransferServiceClient
	nodev1connect.FileBatchServiceClient
}

// ask makes one call to another node.
func ask[Q, A any](
	ctx context.Context, n *Node, c *connect.Client, timeout time.Duration,
	call func(peer, context.Context, *Q) (*A, error), req *Q,
) (*A, error) {
	ctx, cancel := n.Runtime.Timeout(ctx, timeout)
	defer cancel()
	answer, err := call(peer{nodev1connect.NewTransferServiceClient(c), nodev1connect.NewFileBatchServiceClient(c)},
		ctx, req)
	return answer, wire.ErrorFromConnect(err)
}

// connect returns an RPC client of the node at an address.
func (n *Node) connect(address string) *connect.Client {
	return connect.NewClient(connecthttp.NewTransport(n.HTTP, n.BaseURL(address),
		connecthttp.WithCompressors(), connecthttp.WithReadMaxBytes(maxMessageBytes)))
}

// connect returns an RPC client of the move's source.
func (r *run) connect(address string) *connect.Client {
	if r.m.cfg.LogTransport != nil && r.movesLog() {
		return connect.NewClient(r.m.cfg.LogTransport(address))
	}
	return r.m.cfg.connect(address)
}

// movesLog reports whether the partition is known to belong to the built-in log.
func (r *run) movesLog() bool {
	if r.m.cfg.Topic == nil {
		return false
	}
	topic, ok := r.m.cfg.Topic(r.p.Topic)
	return ok && topic.Store == ""
}
