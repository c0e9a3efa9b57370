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
	"github.com/naradctl/naradctl-plane/internal/copies"
	"github.com/naradctl/naradctl-plane/internal/extension"
	"github.com/naradctl/naradctl-plane/internal/pacing"
	"github.com/naradctl/naradctl-plane/internal/rpc/wire"
	"github.com/naradctl/naradctl-plane/internal/telemetry/tracing"
	"github.com/naradctl/naradctl-plane/proto/naradnode/v1/nodev1connect"
	"github.com/naradctl/naradctl-plane/transfer/store"
)

// Node holds the dependencies that the Mover, Source and Reclaimer share. ID, Store, Control, Journal and HTTP are
// required.
type Node struct {
	ID      cluster.NodeID
	Store   store.PartitionStore
	Control ControlPlane
	Journal Journal
	// HTTP is the client for RPCs and bulk reads to other nodes. It must have no overall timeout, because a transfer
	// times out only when it stalls.
	HTTP *http.Client
	// BaseURL turns a node's address into a URL. The default is "http://" + address.
	BaseURL func(address string) string
	// Log may be nil.
	Log *zap.Logger
	// Cluster, when set, returns the id of the node's cluster, from which trace ids are derived.
	Cluster func() cluster.ClusterID
	// Runtime provides goroutines and time. The default is Goroutines().
	Runtime Runtime
	// CallTimeout is the timeout of a call to the control plane. The default is 5 s.
	CallTimeout time.Duration
	// Pacer, when set, slows copies down to protect the node's clients.
	Pacer *pacing.Pacer

	// resolved holds the abilities of Store. It is nil in a Reclaimer, whose fields a caller may replace.
	resolved *extension.Abilities
}

// applyDefaults validates the required fields and sets defaults for the others.
func (n *Node) applyDefaults() error {
	if n.Store == nil || n.Control == nil || n.Journal == nil || n.HTTP == nil {
		return cluster.Invalid("node", "store, control, journal and http are required")
	}
	if n.BaseURL == nil {
		n.BaseURL = func(address string) string { return "http://" + address }
	}
	n.Log = cmp.Or(n.Log, zap.NewNop())
	n.Runtime = cmp.Or(n.Runtime, Goroutines())
	n.CallTimeout = cmp.Or(n.CallTimeout, defaultCallTimeout)
	n.resolved = extension.Resolve(n.Store)
	return nil
}

// call returns the context for one call to the control plane.
func (n *Node) call(ctx context.Context) (context.Context, context.CancelFunc) {
	return n.Runtime.Timeout(ctx, n.CallTimeout)
}

// readMove calls Control.ReadMove with the call timeout.
func (n *Node) readMove(ctx context.Context, p cluster.PartitionID, move cluster.MoveID) (MoveView, error) {
	v, _, err := n.readEvidence(ctx, p, move)
	return v, err
}

// readEvidence is like readMove, but also returns the copies.Reading, which proves that the view is not cached.
// Decisions to delete or keep a copy need that proof.
func (n *Node) readEvidence(
	ctx context.Context, p cluster.PartitionID, move cluster.MoveID,
) (MoveView, copies.Reading, error) {
	ctx, cancel := n.call(ctx)
	defer cancel()
	v, read, err := copies.Read(ctx, n.Control, p, move)
	if err != nil {
		err = fmt.Errorf("read move %d of partition %s: %w", move, p, err)
	}
	return v, read, err
}

// traced returns a context whose spans belong to the move's trace.
func (n *Node) traced(ctx context.Context, move cluster.MoveID) context.Context {
	if n.Cluster == nil || !tracing.On() {
		return ctx
	}
	return tracing.WithMove(ctx, string(n.Cluster()), uint64(move))
}

// logOf returns a logger with the partition and move id as fields.
func (n *Node) logOf(p cluster.PartitionID, move cluster.MoveID) *zap.Logger {
	return n.Log.WithLazy(zap.Stringer("partition", p), zap.Uint64("move_id", uint64(move)))
}

// peer is a client of another node's transfer services.
type peer struct {
	nodev1connect.TransferServiceClient
	nodev1connect.FileBatchServiceClient
	nodev1connect.AuditServiceClient
	nodev1connect.GroupServiceClient
}

// ask makes one RPC to another node. Pass the constant never to disable the timeout.
func ask[Q, A any](
	ctx context.Context, n *Node, c *connect.Client, timeout time.Duration,
	call func(peer, context.Context, *Q) (*A, error), req *Q,
) (*A, error) {
	if timeout != never {
		var cancel context.CancelFunc
		ctx, cancel = n.Runtime.Timeout(ctx, timeout)
		defer cancel()
	}
	client := peer{
		nodev1connect.NewTransferServiceClient(c),
		nodev1connect.NewFileBatchServiceClient(c),
		nodev1connect.NewAuditServiceClient(c),
		nodev1connect.NewGroupServiceClient(c),
	}
	answer, err := call(client, ctx, req)
	return answer, wire.ErrorFromConnect(err)
}

// connect returns an RPC client of the node at an address.
func (n *Node) connect(address string) *connect.Client { return n.connectThrough(n.HTTP, address) }

func (n *Node) connectThrough(client connecthttp.HTTPClient, address string) *connect.Client {
	return connect.NewClient(connecthttp.NewTransport(client, n.BaseURL(address),
		connecthttp.WithCompressors(), connecthttp.WithReadMaxBytes(maxMessageBytes)))
}
