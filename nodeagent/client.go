package nodeagent

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"net/http"
	"time"

	"connectrpc.com/connect/v2"
	"connectrpc.com/connect/v2/connecthttp"
	"go.uber.org/zap"
	"google.golang.org/protobuf/proto"

	"github.com/naradctl/naradctl-plane/internal/cluster"
	"github.com/naradctl/naradctl-plane/internal/rpc/dial"
	"github.com/naradctl/naradctl-plane/internal/rpc/failover"
	"github.com/naradctl/naradctl-plane/internal/rpc/wire"
	"github.com/naradctl/naradctl-plane/internal/telemetry/tracing"
	planev1 "github.com/naradctl/naradctl-plane/proto/naradplane/v1"
	"github.com/naradctl/naradctl-plane/proto/naradplane/v1/planev1connect"
)

// ClientOptions are NewClient's arguments.
type ClientOptions struct {
	// Controllers are the initial host:port addresses; at least one is required. Learn never removes them.
	Controllers []string
	// CallTimeout bounds one attempt at one address.
	CallTimeout time.Duration
	DialTimeout time.Duration
	// TLS is used when it is set; otherwise plain HTTP.
	TLS *tls.Config
	// Rounds is how many times every address is tried before a call fails; the default is 3.
	Rounds int
	// Log is ignored. Failures are returned to the caller.
	Log *zap.Logger

	// cluster returns the value of failover.ClusterHeader. If it is nil, any cluster is accepted.
	cluster func() string
}

// rounds is the default for ClientOptions.Rounds.
const rounds = 3

// Client calls the controllers, failing over between them. It is safe for concurrent use.
type Client struct {
	bound *failover.Bound
	pool  *failover.Pool
	conns *failover.Conns
	// framed carries the steps of moves. Other calls are rare enough for HTTP.
	framed *failover.Conns
	steps  planev1connect.NodeServiceClient
	// all tries each controller in turn; one makes a single attempt at the preferred controller.
	all, one planev1connect.NodeServiceClient
	access   planev1connect.AccessServiceClient
	audits   planev1connect.MoveAuditServiceClient
}

// NewClient returns a client. Nothing is dialled before the first call.
func NewClient(o ClientOptions) *Client {
	if o.CallTimeout <= 0 {
		o.CallTimeout = DefaultConfig().CallTimeout
	}
	if o.DialTimeout <= 0 {
		o.DialTimeout = DefaultConfig().DialTimeout
	}
	if o.Rounds <= 0 {
		o.Rounds = rounds
	}
	if o.cluster == nil {
		o.cluster = func() string { return "" }
	}
	bound := &failover.Bound{Transport: dial.HTTP1(o.TLS, o.DialTimeout, 8), Cluster: o.cluster}
	transport := tracing.Carry(bound)
	c := &Client{
		bound:  bound,
		framed: framedConns(transport, o.TLS != nil),
		pool:   failover.NewPool(o.Controllers),
		// Compression is off: most messages are small, and the leader's CPU is the bottleneck.
		conns: failover.NewConns(transport, o.TLS != nil,
			connecthttp.WithCompressors(), connecthttp.WithReadMaxBytes(wire.MaxMessageBytes)),
	}
	party := func(conns *failover.Conns, rounds int, pick func() []string) *connect.Client {
		return connect.NewClient(failover.Transport{Party: &failover.Party{
			Name: "controller", Conns: conns, Pool: c.pool, Rounds: rounds, Patience: time.Hour,
			Pick:    func(context.Context, proto.Message) ([]string, error) { return pick(), nil },
			Timeout: func(proto.Message) time.Duration { return o.CallTimeout },
			// Every agent request is a read or is idempotent, so it is safe to retry.
			Known:   true,
			Passing: []planev1.ErrorReason{planev1.ErrorReason_ERROR_REASON_BUG},
		}})
	}
	c.all = planev1connect.NewNodeServiceClient(party(c.conns, o.Rounds, c.pool.ForCalls))
	c.one = planev1connect.NewNodeServiceClient(party(c.conns, 1, c.pool.ForOneAttempt))
	c.access = planev1connect.NewAccessServiceClient(party(c.conns, o.Rounds, c.pool.ForCalls))
	c.audits = planev1connect.NewMoveAuditServiceClient(party(c.framed, o.Rounds, c.pool.ForCalls))
	c.steps = planev1connect.NewNodeServiceClient(party(c.framed, o.Rounds, c.pool.ForCalls))
	return c
}

// framedConns returns connections that prefer frames to HTTP, unless tracing needs HTTP's headers.
func framedConns(transport http.RoundTripper, secure bool) *failover.Conns {
	conns := failover.NewConns(transport, secure,
		connecthttp.WithCompressors(), connecthttp.WithReadMaxBytes(wire.MaxMessageBytes))
	if !tracing.On() {
		conns.Frames = wire.MaxMessageBytes
	}
	return conns
}

// Close drops idle connections. Calls in flight end with their contexts.
func (c *Client) Close() {
	c.conns.CloseIdle()
	c.framed.CloseIdle()
}

// recheckStrays contacts the controllers of other clusters, which calls avoid, to notice when they have been repaired.
func (c *Client) recheckStrays(ctx context.Context, timeout time.Duration) {
	for _, address := range c.bound.Strays() {
		c.conns.Hangs(ctx, address, timeout)
	}
}

// strayAdvice describes a controller of another cluster, with the remedies.
func strayAdvice(address string) string {
	return "the one at " + address + " belongs to another cluster; check that its disk is mounted, and that " +
		"agent.controllers and data_dir are correct; if the controllers' disks are lost, " + cluster.RestoreAdvice
}

// Learn replaces the controller addresses learned from the cluster.
func (c *Client) Learn(addresses []string) { c.pool.Learn(addresses) }

// call asks the controllers in turn until one gives a definite answer. Its error is a *cluster.Error only when it is
// definite.
func call[Q, A any](
	ctx context.Context, c *Client, what string, fn func(nodeClient, context.Context, Q) (A, error), req Q,
) (A, error) {
	res, err := fn(c.all, ctx, req)
	return res, wrapCallError(what, err)
}

// step is like call, but sends a step of a move, and prefers the framed connections to HTTP.
func step[Q, A any](
	ctx context.Context, c *Client, what string, fn func(nodeClient, context.Context, Q) (A, error), req Q,
) (A, error) {
	res, err := fn(c.steps, ctx, req)
	return res, wrapCallError(what, err)
}

// callOnce is like call but makes a single attempt. Heartbeats use it, because a lease starts when its request was
// sent.
func callOnce[Q, A any](
	ctx context.Context, c *Client, timeout time.Duration, fn func(nodeClient, context.Context, Q) (A, error), req Q,
) (A, error) {
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	res, err := fn(c.one, ctx, req)
	return res, wrapCallError("ask the leader", err)
}

// wrapCallError wraps err for the caller. The result contains a domain error only if the outcome is definite.
func wrapCallError(what string, err error) error {
	if err == nil {
		return nil
	}
	refusal := wire.ErrorFromConnect(err)
	if errors.Is(err, failover.ErrOutcomeUnknown) || cluster.ReasonOf(refusal) == cluster.ReasonBug {
		// Use %v, not %w: callers would take a wrapped domain error for a definite answer.
		return fmt.Errorf("%s: %w: %v", what, failover.ErrOutcomeUnknown, err)
	}
	return fmt.Errorf("%s: %w", what, refusal)
}
