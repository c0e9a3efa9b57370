package cli

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/user"
	"slices"
	"strings"
	"time"

	"connectrpc.com/connect/v2"
	"github.com/google/uuid"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"

	"github.com/naradctl/naradctl-plane/client"
	"github.com/naradctl/naradctl-plane/internal/cluster"
	"github.com/naradctl/naradctl-plane/internal/cmdline"
	"github.com/naradctl/naradctl-plane/internal/config"
	"github.com/naradctl/naradctl-plane/internal/reporttext"
	"github.com/naradctl/naradctl-plane/internal/rpc/dial"
	"github.com/naradctl/naradctl-plane/internal/rpc/failover"
	"github.com/naradctl/naradctl-plane/internal/rpc/wire"
	"github.com/naradctl/naradctl-plane/proto/naradnode/v1/nodev1connect"
	"github.com/naradctl/naradctl-plane/proto/naradplane/v1/planev1connect"
)

// clients combines the service clients of controllers and agents.
type clients struct {
	planev1connect.ClusterServiceClient
	planev1connect.TopicServiceClient
	planev1connect.PlacementServiceClient
	planev1connect.CutoverServiceClient
	planev1connect.EvacuationServiceClient
	planev1connect.NodeServiceClient
	planev1connect.UpgradeServiceClient
	planev1connect.AccessServiceClient
	planev1connect.DirectoryServiceClient
	planev1connect.RestoreServiceClient
	nodev1connect.DataServiceClient
	nodev1connect.GroupServiceClient
	nodev1connect.FollowServiceClient
	nodev1connect.LogServiceClient
	planev1connect.RestartServiceClient
}

// connect returns the client for the cluster, or for the agents that --agent names. It is created once per command.
func (a *app) connect() (*client.Client, error) {
	if a.client != nil {
		return a.client, nil
	}
	o, err := a.clientOptions()
	if err != nil {
		return nil, err
	}
	if a.addrs, err = addresses("--addr or NARADPLANE_ADDR", a.addrs, config.CheckController); err != nil {
		return nil, err
	}
	if o.Agents, err = addresses("--agent", a.agents, config.CheckAgent); err != nil {
		return nil, err
	}
	if err := a.dropStrays(); err != nil {
		return nil, err
	}
	o.Controllers = a.addrs
	c, err := client.New(o)
	if err != nil {
		return nil, withCode(codeUsage, err)
	}
	a.client = c
	return c, nil
}

// dropStrays removes the addresses at which a controller of another cluster answers.
func (a *app) dropStrays() error {
	if len(a.addrs) < 2 || len(a.agents) > 0 {
		return nil
	}
	transport := dial.Through(dial.HTTP1(a.creds.Client(), time.Second, 1), a.dialer())
	conns := failover.NewConns(transport, a.creds.Client() != nil)
	defer conns.CloseIdle()
	members, err := conns.WithoutStrays(context.Background(), a.addrs)
	if err != nil {
		return withCode(codeRefused, fmt.Errorf("%w: check that their disks are mounted, and choose with --addr", err))
	}
	for _, address := range a.addrs {
		if !slices.Contains(members, address) {
			cmdline.Fprintf(a.stderr, "warning: skipping the controller at %s, which belongs to another cluster\n",
				address)
		}
	}
	a.addrs = members
	return nil
}

// addresses splits and validates a flag's list of addresses.
func addresses(flag string, list []string, check func(string) error) ([]string, error) {
	list, err := config.ParseList(list)
	for _, address := range list {
		err = errors.Join(err, check(address))
	}
	if err != nil {
		return nil, withCode(codeUsage, fmt.Errorf("%s: %w", flag, err))
	}
	return list, nil
}

// connectOne returns a client of one controller, for a stream. The caller closes it.
func (a *app) connectOne(address string) (*client.Client, error) {
	o, err := a.clientOptions()
	if err != nil {
		return nil, err
	}
	o.Controllers = []string{strings.TrimSpace(address)}
	c, err := client.New(o)
	if err != nil {
		return nil, withCode(codeUsage, err)
	}
	return c, nil
}

// userName is user@host; empty when neither is known.
func userName() string {
	u, err := user.Current()
	if err != nil {
		return ""
	}
	host, err := os.Hostname()
	if err != nil {
		return u.Username
	}
	return u.Username + "@" + host
}

// limit returns ctx bounded by --timeout. If waits is set, the bound applies only if --timeout was given explicitly.
func (a *app) limit(ctx context.Context, waits bool) (context.Context, context.CancelFunc) {
	// The error can be ignored: if the tunnel does not open, the command's first call fails with the cause.
	_ = a.openTunnel(ctx)
	if waits && !a.timeoutSet {
		return context.WithCancel(ctx)
	}
	return context.WithTimeout(ctx, a.timeout)
}

// call makes an API call, failing over until it gets a result or a refusal, or --timeout expires. Each mutation gets a
// request ID, so that a retry after an unknown outcome is deduplicated.
func call[Q, R any](
	ctx context.Context, a *app, method func(clients, context.Context, *Q) (*R, error), req *Q,
) (*R, error) {
	return callWithin(ctx, a, a.timeout, method, req)
}

// callWithin is call with a timeout other than --timeout.
func callWithin[Q, R any](
	ctx context.Context, a *app, timeout time.Duration, method func(clients, context.Context, *Q) (*R, error), req *Q,
) (*R, error) {
	if err := a.openTunnel(ctx); err != nil {
		return nil, err
	}
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	return callUnbounded(ctx, a, method, req)
}

// callUnbounded is call without a timeout other than that of ctx.
func callUnbounded[Q, R any](
	ctx context.Context, a *app, method func(clients, context.Context, *Q) (*R, error), req *Q,
) (*R, error) {
	c, err := a.connect()
	if err != nil {
		return nil, err
	}
	m := any(req).(proto.Message).ProtoReflect()
	if id := m.Descriptor().Fields().ByName("request_id"); id != nil {
		m.Set(id, protoreflect.ValueOfString(uuid.NewString()))
	}
	res, err := method(clients{c.Cluster(), c.Topics(), c.Placement(), c.Cutovers(), c.Evacuations(), c.Nodes(),
		c.Upgrade(), c.Access(), c.Directories(), c.Restores(), c.Data(), c.Groups(), c.Followers(), c.Logs(),
		c.Restarts()}, ctx, req)
	return res, a.explain(err)
}

// explain returns the refusal in err, or adds a remedy if no server was reachable.
func (a *app) explain(err error) error {
	var unreachable *client.UnreachableError
	switch {
	case err == nil:
		return nil
	case errors.Is(err, client.ErrNoAgent):
		return fmt.Errorf("%w: start one; %q prints the command", client.ErrNoAgent, cmdline.Status)
	case errors.As(err, &unreachable):
		flag := "--addr"
		switch {
		case a.joining:
			flag = "--join"
		case unreachable.Party == "agent":
			flag = "--agent"
		}
		said := fmt.Errorf("%w (%s)", err, a.remedy(unreachable, flag))
		if a.toAgents && unreachable.Party == "controller" {
			said = fmt.Errorf("%w; to reach an agent without the controllers, use --agent HOST:PORT", said)
		}
		if errors.Is(err, context.DeadlineExceeded) {
			return withCode(codeTimeout, said)
		}
		return said
	}
	if errors.Is(err, client.ErrOutcomeUnknown) {
		if connect.CodeOf(err) == connect.CodeDeadlineExceeded {
			return withCode(codeTimeout, err)
		}
		return err
	}
	answer := wire.ErrorFromConnect(err)
	if cluster.ReasonOf(answer) == cluster.ReasonNoLeader {
		return a.explainUnavailable(answer)
	}
	forbidden := cluster.ReasonOf(answer) == cluster.ReasonForbidden
	if forbidden && a.asHost {
		return fmt.Errorf("this host's certificate does not allow that: use your workstation's context, or sudo on "+
			"a controller's host (%w)", answer)
	}
	if forbidden && a.toAgents && refusesRoutes(answer) {
		return fmt.Errorf("%w; with controllers before 0.6, a grant for topics alone works with --agent HOST:PORT",
			answer)
	}
	return answer
}

// remedy returns advice for when no server was reachable. flag is the flag that selects other addresses.
func (a *app) remedy(unreachable *client.UnreachableError, flag string) string {
	said := func(words string) bool {
		return slices.ContainsFunc(unreachable.Attempts, func(t client.Attempt) bool {
			return t.Err != nil && strings.Contains(t.Err.Error(), words)
		})
	}
	switch {
	case a.needsSudo:
		return "to call the cluster of this host, use sudo; other addresses: " + flag
	// A TLS listener answers plain HTTP with a 400 response.
	case a.creds == nil && (said("400 Bad Request") || said("HTTP request to an HTTPS server")):
		return "the server requires TLS: set --tls-cert, --tls-key and --tls-ca"
	case a.creds != nil && (said("HTTP response to HTTPS client") || said("does not look like a TLS handshake")):
		return "the server does not use TLS: omit the --tls-* flags and NARADPLANE_TLS_* variables, " +
			"and use --context none"
	case a.token != "" && said("certificate required"):
		return "the cluster has no tokens: this one was revoked, or belongs to another cluster"
	case said("certificate has expired or is not yet valid"):
		return fmt.Sprintf("the host's certificate or its CA has expired, or a clock is wrong: renew them with %q, "+
			"or on hosts that were installed by hand with %q",
			cmdline.Setup.With("HOST"), reporttext.RenewCommand(""))
	case said("x509: "), said("tls: "):
		return "the TLS handshake failed: both certificates must be valid and signed by the same CA"
	}
	return "is it running? other addresses: " + flag + a.restoreHint(unreachable)
}
