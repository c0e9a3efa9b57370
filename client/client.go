package client

import (
	"context"
	"crypto/tls"
	"fmt"
	"net"
	"time"

	"connectrpc.com/connect/v2"
	"connectrpc.com/connect/v2/connecthttp"
	"google.golang.org/protobuf/proto"

	"github.com/naradctl/naradctl-plane/internal/rpc/dial"
	"github.com/naradctl/naradctl-plane/internal/rpc/failover"
	nodev1 "github.com/naradctl/naradctl-plane/proto/naradnode/v1"
	"github.com/naradctl/naradctl-plane/proto/naradnode/v1/nodev1connect"
	planev1 "github.com/naradctl/naradctl-plane/proto/naradplane/v1"
	"github.com/naradctl/naradctl-plane/proto/naradplane/v1/planev1connect"
)

// Options configure a Client.
type Options struct {
	// Controllers holds the host:port of one or more controllers. It may be empty if Agents is set and only records
	// are used.
	Controllers []string
	// Agents is a fixed list of agents for record calls. Prefer leaving it empty: the client then discovers the
	// agents and follows changes.
	Agents []string
	// TLS configures the connections, including the client certificate. Nil means plain HTTP.
	TLS *tls.Config
	// User names the caller in the audit log. It is not authenticated.
	User string
	// Token authenticates the client instead of a certificate. It is sent only over TLS or loopback. Surrounding white
	// space, such as a file's last line break, is ignored.
	Token string
	// AttemptTimeout bounds one attempt at one address. Zero means 5 s. A Consume's wait is added to it.
	AttemptTimeout time.Duration
	// Patience is how long a call is retried while no address answers. Zero tries each address once.
	Patience time.Duration
	// Interceptors wrap every call once, whatever its number of attempts. The first is outermost.
	Interceptors []connect.ClientInterceptor
	// DialContext opens the TCP connections, for example through a tunnel. Nil dials directly. The function must
	// enforce a timeout, and fail with a *net.OpError whose Op is "dial". That error makes the client retry the call at
	// the next address.
	DialContext func(ctx context.Context, network, address string) (net.Conn, error)
}

const (
	dialTimeout = 2 * time.Second
	// maxMessageBytes bounds one response. The largest are snapshot chunks and topic descriptions.
	maxMessageBytes = 64 << 20
	idlePerHost     = 256
)

// Client is a client for one cluster. Create it with New.
type Client struct {
	opts        Options
	learner     *failover.Learner
	conns       *failover.Conns
	controllers *failover.Party
	agents      *failover.Party
	routes      *routes
	batcher     produceBatcher
	hung        hungAgents

	cluster     planev1connect.ClusterServiceClient
	topics      planev1connect.TopicServiceClient
	nodes       planev1connect.NodeServiceClient
	data        nodev1connect.DataServiceClient
	groups      nodev1connect.GroupServiceClient
	followers   nodev1connect.FollowServiceClient
	logs        nodev1connect.LogServiceClient
	upgrade     planev1connect.UpgradeServiceClient
	inventory   planev1connect.InventoryServiceClient
	placement   planev1connect.PlacementServiceClient
	cutovers    planev1connect.CutoverServiceClient
	restarts    planev1connect.RestartServiceClient
	evacuations planev1connect.EvacuationServiceClient
	restores    planev1connect.RestoreServiceClient
	access      planev1connect.AccessServiceClient
	dirs        planev1connect.DirectoryServiceClient
}

// New returns a client. It connects on the first call.
func New(o Options) (*Client, error) {
	if len(o.Controllers)+len(o.Agents) == 0 {
		return nil, fmt.Errorf("client: either Controllers or Agents must be set, for example to 127.0.0.1:7400")
	}
	for _, list := range [][]string{o.Controllers, o.Agents} {
		for _, a := range list {
			if host, port, err := net.SplitHostPort(a); err != nil || host == "" || port == "" {
				return nil, fmt.Errorf("client: invalid address %q: want host:port", a)
			}
		}
	}
	if o.AttemptTimeout <= 0 {
		o.AttemptTimeout = 5 * time.Second
	}
	// With HTTP/1.1 each call in flight has its own connection, so a stuck call blocks no other.
	by, err := newCredentialTransport(o, dial.Through(dial.HTTP1(o.TLS, dialTimeout, idlePerHost), o.DialContext))
	if err != nil {
		return nil, err
	}
	learner := failover.NewLearner(by, o.TLS != nil, o.Controllers)
	conns := func() *failover.Conns {
		return failover.NewConns(learner, o.TLS != nil, connecthttp.WithReadMaxBytes(maxMessageBytes))
	}
	c := &Client{opts: o, learner: learner, conns: conns()}
	toAgents := conns()
	toAgents.Frames = maxMessageBytes
	pool := failover.NewPool(o.Controllers)
	c.controllers = &failover.Party{
		Name: "controller", Conns: c.conns, Pool: pool, Timeout: c.attemptTimeout, Patience: o.Patience,
		Pick: func(context.Context, proto.Message) ([]string, error) { return pool.ForCalls(), nil },
	}
	c.agents = &failover.Party{
		Name: "agent", Conns: toAgents, Timeout: c.attemptTimeout, Patience: o.Patience, Pick: c.pickAgents,
		Attempt:  c.attemptAgent,
		Harmless: true, // delivery is at least once
		// A draining agent refuses records that another agent can accept.
		Passing: []planev1.ErrorReason{planev1.ErrorReason_ERROR_REASON_BLOCKED,
			planev1.ErrorReason_ERROR_REASON_NOT_OWNER},
		Final: refusedByOwner,
	}
	c.batcher.pending = map[destination]*pendingBatch{}
	c.routes = newRoutes(c)
	plane := connect.NewClient(failover.Transport{Party: c.controllers, Perform: c.askControllers}, o.Interceptors...)
	c.cluster = planev1connect.NewClusterServiceClient(plane)
	c.topics = planev1connect.NewTopicServiceClient(plane)
	c.nodes = planev1connect.NewNodeServiceClient(plane)
	c.placement = planev1connect.NewPlacementServiceClient(plane)
	c.cutovers = planev1connect.NewCutoverServiceClient(plane)
	c.restarts = planev1connect.NewRestartServiceClient(plane)
	c.evacuations = planev1connect.NewEvacuationServiceClient(plane)
	c.restores = planev1connect.NewRestoreServiceClient(plane)
	c.upgrade = planev1connect.NewUpgradeServiceClient(plane)
	c.inventory = planev1connect.NewInventoryServiceClient(plane)
	c.access = planev1connect.NewAccessServiceClient(plane)
	c.dirs = planev1connect.NewDirectoryServiceClient(plane)
	agents := connect.NewClient(failover.Transport{Party: c.agents, Perform: c.askAgents}, o.Interceptors...)
	c.data = nodev1connect.NewDataServiceClient(agents)
	c.groups = nodev1connect.NewGroupServiceClient(agents)
	c.followers = nodev1connect.NewFollowServiceClient(agents)
	c.logs = nodev1connect.NewLogServiceClient(agents)
	return c, nil
}

// Close stops the client's background work and closes idle connections. Call it once.
func (c *Client) Close() {
	c.routes.close()
	c.conns.CloseIdle()
	c.agents.Conns.CloseIdle()
}

// Cluster manages members, moves, settings and controllers.
func (c *Client) Cluster() planev1connect.ClusterServiceClient { return c.cluster }

// Topics manages topics.
func (c *Client) Topics() planev1connect.TopicServiceClient { return c.topics }

// Nodes is the service that agents use. Its GetAssignment returns a partition's owner and a move's outcome.
func (c *Client) Nodes() planev1connect.NodeServiceClient { return c.nodes }

// Upgrade reports on rolling upgrades.
func (c *Client) Upgrade() planev1connect.UpgradeServiceClient { return c.upgrade }

// Inventory lists topics and partitions with their sizes, one page at a time.
func (c *Client) Inventory() planev1connect.InventoryServiceClient { return c.inventory }

// Placement updates topics, node labels and pins.
func (c *Client) Placement() planev1connect.PlacementServiceClient { return c.placement }

// Cutovers completes moves that wait for an operator.
func (c *Client) Cutovers() planev1connect.CutoverServiceClient { return c.cutovers }

// Restarts returns the client that restarts the services of stores.
func (c *Client) Restarts() planev1connect.RestartServiceClient { return c.restarts }

// Evacuations returns the client that empties a node for maintenance.
func (c *Client) Evacuations() planev1connect.EvacuationServiceClient { return c.evacuations }

// Restores returns the client that completes a restore of the controllers.
func (c *Client) Restores() planev1connect.RestoreServiceClient { return c.restores }

// Access manages access control.
func (c *Client) Access() planev1connect.AccessServiceClient { return c.access }

// Directories adopts, releases and replaces the data directories of external services.
func (c *Client) Directories() planev1connect.DirectoryServiceClient { return c.dirs }

// Data produces, consumes and acknowledges records.
func (c *Client) Data() nodev1connect.DataServiceClient { return c.data }

// Groups lists, resets and deletes consumer groups.
func (c *Client) Groups() nodev1connect.GroupServiceClient { return c.groups }

// Logs peeks at, verifies and repairs partitions. A verification or repair may take any time, but fails once the owner
// has been silent for twice Options.AttemptTimeout.
func (c *Client) Logs() nodev1connect.LogServiceClient { return c.logs }

// Followers restores a topic's lost records from a follower.
func (c *Client) Followers() nodev1connect.FollowServiceClient { return c.followers }

func (c *Client) askControllers(ctx context.Context, spec connect.Spec, req, res proto.Message) error {
	if scansDirectory(req) {
		return public(c.callWithoutAttemptTimeout(ctx, spec, req, res))
	}
	return public(c.controllers.Call(ctx, spec, req, res))
}

func (c *Client) askAgents(ctx context.Context, spec connect.Spec, req, res proto.Message) error {
	if readsPartition(req) {
		return public(c.callWhileOwnerAnswers(ctx, spec, req, res))
	}
	p, ok := req.(*nodev1.ProduceRequest)
	if !ok {
		return public(c.agents.Call(ctx, spec, req, res))
	}
	node, err := c.routes.nodeFor(ctx, p.GetTopic(), p.GetRecords()...)
	if err != nil {
		return public(err)
	}
	send := func(ctx context.Context, p *nodev1.ProduceRequest, res *nodev1.ProduceResponse) error {
		if len(c.opts.Agents) == 0 && !p.GetNear() {
			// The routes have already spread the calls over the agents.
			p = &nodev1.ProduceRequest{Topic: p.GetTopic(), Records: p.GetRecords(), Near: true, Queue: p.GetQueue()}
		}
		sent := time.Now()
		err := public(c.agents.Call(ctx, spec, p, res))
		if err == nil {
			c.routes.updatePins(p.GetTopic(), p.GetRecords(), res.GetWaitingAt(), sent)
		}
		return err
	}
	return c.batcher.submit(ctx, node, p, res.(*nodev1.ProduceResponse), send)
}

func (c *Client) pickAgents(ctx context.Context, req proto.Message) ([]string, error) {
	if len(c.opts.Agents) > 0 {
		return c.hungLast(c.opts.Agents, req), nil
	}
	addresses, err := c.routes.agents(ctx, req)
	return c.hungLast(addresses, req), err
}

// attemptTimeout bounds one attempt.
func (c *Client) attemptTimeout(req proto.Message) time.Duration {
	if r, ok := req.(*nodev1.ConsumeRequest); ok {
		return c.opts.AttemptTimeout + max(r.GetWait().AsDuration(), 0)
	}
	return c.opts.AttemptTimeout
}

// refusedByOwner reports whether a refusal concerns the partition itself, so that no retry or other agent can help.
func refusedByOwner(req proto.Message, reason planev1.ErrorReason) bool {
	return readsPartition(req) && reason == planev1.ErrorReason_ERROR_REASON_BLOCKED
}
