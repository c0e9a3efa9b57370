package sim

import (
	"context"
	"errors"
	"net/http"
	"net/http/httptest"
	"strings"
	"time"

	"connectrpc.com/connect/v2"
	"connectrpc.com/connect/v2/connecthttp"
	"google.golang.org/protobuf/proto"

	leading "github.com/naradctl/naradctl-plane/controller"
	"github.com/naradctl/naradctl-plane/internal/backoff"
	"github.com/naradctl/naradctl-plane/internal/cluster"
	"github.com/naradctl/naradctl-plane/proto/naradnode/v1/nodev1connect"
	planev1 "github.com/naradctl/naradctl-plane/proto/naradplane/v1"
	"github.com/naradctl/naradctl-plane/proto/naradplane/v1/planev1connect"
)

// leaderClient carries an agentHost's calls to the leader's handlers over the simulated network. The embedded interface
// is nil, because the host polls instead of opening watch streams.
type leaderClient struct {
	planev1connect.NodeServiceClient
	h *agentHost
}

// leaderServices unites the handlers that agents call.
type leaderServices struct {
	*leading.AgentService
	*leading.HandoffService
}

func callLeader[Q proto.Message, A any](
	ctx context.Context, h *agentHost, handler func(leaderServices, context.Context, Q) (A, error), req Q,
) (A, error) {
	return ask(procOf(ctx), h.node, func(p *proc, c *controller) (none A, _ error) {
		res, err := handler(leaderServices{c.lead.Agents, c.lead.Handoffs}, p.ctx(), proto.CloneOf(req))
		if err != nil {
			return none, err
		}
		return res, nil
	})
}

func (c leaderClient) RegisterNode(
	ctx context.Context, req *planev1.RegisterNodeRequest,
) (*planev1.RegisterNodeResponse, error) {
	return callLeader(ctx, c.h, leaderServices.RegisterNode, req)
}

func (c leaderClient) Heartbeat(
	ctx context.Context, req *planev1.HeartbeatRequest,
) (*planev1.HeartbeatResponse, error) {
	res, err := callLeader(ctx, c.h, leaderServices.Heartbeat, req)
	if err == nil {
		c.h.beats++
	}
	return res, err
}

func (c leaderClient) ClaimPartitions(
	ctx context.Context, req *planev1.ClaimPartitionsRequest,
) (*planev1.ClaimPartitionsResponse, error) {
	return callLeader(ctx, c.h, leaderServices.ClaimPartitions, req)
}

func (c leaderClient) GetAssignment(
	ctx context.Context, req *planev1.GetAssignmentRequest,
) (*planev1.GetAssignmentResponse, error) {
	return callLeader(ctx, c.h, leaderServices.GetAssignment, req)
}

func (c leaderClient) GrantHandoff(
	ctx context.Context, req *planev1.GrantHandoffRequest,
) (*planev1.GrantHandoffResponse, error) {
	return callLeader(ctx, c.h, leaderServices.GrantHandoff, req)
}

func (c leaderClient) RevokeHandoff(
	ctx context.Context, req *planev1.RevokeHandoffRequest,
) (*planev1.RevokeHandoffResponse, error) {
	return callLeader(ctx, c.h, leaderServices.RevokeHandoff, req)
}

func (c leaderClient) CompleteMove(
	ctx context.Context, req *planev1.CompleteMoveRequest,
) (*planev1.CompleteMoveResponse, error) {
	return callLeader(ctx, c.h, leaderServices.CompleteMove, req)
}

func (c leaderClient) ForceCompleteMove(
	ctx context.Context, req *planev1.ForceCompleteMoveRequest,
) (*planev1.ForceCompleteMoveResponse, error) {
	return callLeader(ctx, c.h, leaderServices.ForceCompleteMove, req)
}

func (c leaderClient) ReportOpened(
	ctx context.Context, req *planev1.ReportOpenedRequest,
) (*planev1.ReportOpenedResponse, error) {
	return callLeader(ctx, c.h, leaderServices.ReportOpened, req)
}

func (c leaderClient) ReportReclaimed(
	ctx context.Context, req *planev1.ReportReclaimedRequest,
) (*planev1.ReportReclaimedResponse, error) {
	return callLeader(ctx, c.h, leaderServices.ReportReclaimed, req)
}

func (c leaderClient) ReportAudit(
	ctx context.Context, req *planev1.ReportAuditRequest,
) (*planev1.ReportAuditResponse, error) {
	return callLeader(ctx, c.h, leaderServices.ReportAudit, req)
}

// runIn runs fn in a proc of another life, and waits until it returns or that life ends.
func runIn(p *proc, l *life, fn func(*proc) error) error {
	err, done := errUnknown, false
	if l.alive {
		l.spawn(func(q *proc) { err, done = fn(q), true })
	}
	for l.alive && !done {
		p.sleep(20 * time.Millisecond)
	}
	return err
}

// operatorLink carries the operator's requests to agents. It bypasses the simulated network, so that commands take
// effect once and in order.
type operatorLink struct{ w *World }

// RoundTrip implements http.RoundTripper.
func (l operatorLink) RoundTrip(req *http.Request) (*http.Response, error) {
	to, rec := l.w.node(cluster.NodeID(req.URL.Hostname())), httptest.NewRecorder()
	switch {
	case !to.up():
		return nil, errors.New("connection refused")
	case strings.HasSuffix(req.URL.Path, "/ListCopies"): // the leader sends it from goroutines, and it never blocks
		handle(to.handler, rec, req)
		return rec.Result(), nil
	}
	err := runIn(procOf(req.Context()), to.life, func(p *proc) error {
		handle(to.handler, rec, req.Clone(backoff.WithSleep(p.ctx(), sleepProc)))
		return nil
	})
	if err != nil {
		return nil, err
	}
	return rec.Result(), nil
}

func sleepProc(ctx context.Context, d time.Duration) { procOf(ctx).sleep(d) }

func (in *incidents) dial(address string) *connect.Client {
	return connect.NewClient(connecthttp.NewTransport(&http.Client{Transport: operatorLink{in.w}}, "http://"+address,
		connecthttp.WithCompressors()))
}

// agentAt implements controller.Config.Agent.
func (in *incidents) agentAt(address string) leading.Agent {
	c := in.dial(address)
	return leading.Agent{
		DirectoryServiceClient: nodev1connect.NewDirectoryServiceClient(c),
		CopyServiceClient:      nodev1connect.NewCopyServiceClient(c),
	}
}
