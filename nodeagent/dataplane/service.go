package dataplane

import (
	"context"
	"sync"
	"sync/atomic"
	"time"

	"connectrpc.com/connect/v2"
	"connectrpc.com/connect/v2/connecthttp"
	"github.com/cockroachdb/pebble/v2"
	"go.uber.org/zap"

	"github.com/naradctl/naradctl-plane/internal/cluster"
	"github.com/naradctl/naradctl-plane/internal/host/hostclock"
	"github.com/naradctl/naradctl-plane/nodeagent/partitionlog"
	nodev1 "github.com/naradctl/naradctl-plane/proto/naradnode/v1"
	"github.com/naradctl/naradctl-plane/proto/naradnode/v1/nodev1connect"
	"github.com/naradctl/naradctl-plane/transfer/store"
)

// Deps holds a Service's dependencies. Fields are required unless documented otherwise.
type Deps struct {
	// DB is borrowed; it must stay open until Run has returned. Prefix is the service's own key range.
	DB     *pebble.DB
	Prefix []byte
	Logs   Logs
	Router *Router
	Self   cluster.NodeID
	// LeaseTTL returns the cluster's current lease_ttl.
	LeaseTTL func() time.Duration
	// AcceptsProduce returns an error if the agent refuses records, such as BLOCKED while it is draining.
	AcceptsProduce func() error
	// BeforeWrite is called before records of a topic are queued or appended, and refuses them with an error. May be
	// nil.
	BeforeWrite func(cluster.TopicID) error
	// Allow returns an error if the caller in ctx may not write or read the topic. With an empty topic, the caller must
	// be another agent. If Allow is nil, everything is allowed.
	Allow func(ctx context.Context, writes bool, topic string) error
	// DiskFree returns the free bytes of the agent's disk. May be nil: no disk guard.
	DiskFree func() (cluster.Bytes, error)
	// Room returns an error if the disk is too full for new data, regardless of DiskReserve. May be nil.
	Room func() error
	// HTTPClient calls other agents. WaitingClient carries long polls, which are often cancelled, over HTTP/2. Scheme
	// is "http" or "https".
	HTTPClient, WaitingClient connecthttp.HTTPClient
	Scheme                    string
	// Now is the clock of reservations and deliveries; nil is time.Now.
	Now func() time.Time
	// RecordClock provides the times of new records; nil is Now.
	RecordClock func() time.Time
	// Store holds the Logs, and is used to verify and repair them. May be nil: both are then refused.
	Store *partitionlog.Store
	// ConfirmOpened reports whether the controllers confirm that this node owns a partition and has opened it before.
	// May be nil: a partition without any files is then not repaired.
	ConfirmOpened func(context.Context, cluster.PartitionID) bool
	// MovesEnded supplies partitionlog.RepairOptions.MovesEnded. May be nil.
	MovesEnded func(cluster.PartitionID) bool
	// Repaired is called after a repair, to open a closed partition and report its health. May be nil.
	Repaired func(context.Context, cluster.PartitionID)
	// KeptCopy returns the node that keeps a partition's copy from before its last move, and a reader of that copy, or
	// nil if there is none. May be nil: repairs then do not use such copies.
	KeptCopy func(cluster.PartitionID) (cluster.NodeID, store.FetchRecords)
	// MoveCopy is like KeptCopy, for the copy that a running move has staged on its destination. It may be nil.
	MoveCopy func(cluster.PartitionID) (cluster.NodeID, store.FetchRecords)
	// MoveTransport returns the connections that moves use to reach a source. A hand-over reuses them, because a new
	// connection costs up to three more round trips. May be nil.
	MoveTransport func(address string) connect.Transport
	// FetchHandover replaces the call to a move's source in a simulation. It must give up after HandoverTimeout, and
	// return no response with an error. May be nil.
	FetchHandover func(
		context.Context, cluster.NodeID, *nodev1.HandOverConsumersRequest,
	) (*nodev1.HandOverConsumersResponse, error)
	// Logger may be nil.
	Logger *zap.Logger
}

// Service is an agent's data plane. It lets clients produce and consume through any node, by forwarding their requests
// to the partitions' owners. The daemon creates it with New and starts it with Run. The RPC handlers are then called
// concurrently, for clients and for other agents.
type Service struct {
	cfg        Config
	deps       Deps
	router     *Router
	in         *ingress
	dispatcher *dispatcher
	direct     *directAppender
	peers      *peers
	owned      *ownedPartitions
	followers  *followers
	holds      holdLimiter
	lag        lagMemory
	disk       diskGuard
	Stats      Stats
	log        *zap.Logger

	// gate refuses new requests during shutdown. requests counts the handlers that may still use the database.
	gate struct {
		sync.RWMutex
		stopping bool
	}
	requests sync.WaitGroup
	// accepting counts the produce requests in progress that have not been refused.
	accepting atomic.Int64
	// life ends when the service stops.
	life context.Context
	end  context.CancelFunc
}

// Stats holds counters since the process started. Refused and Late count appends; the others count records.
type Stats struct {
	// Accepted records are durable. Delivered records were acknowledged by an owner, and Rerouted is the subset that
	// went to another partition. Discarded records belonged to deleted topics.
	Accepted, Delivered, Rerouted, Discarded atomic.Uint64
	// Refused appends failed and were retried. Late is the subset that was acknowledged after lease_ttl.
	Refused, Late atomic.Uint64
	// Consumed records were delivered to consumers by this node as owner. Redelivered is the subset of repeats.
	Consumed, Redelivered, Acked atomic.Uint64
}

// New recovers the ingress queue. Nothing is delivered before Run.
func New(cfg Config, deps Deps) (*Service, error) {
	if deps.Logger == nil {
		deps.Logger = zap.NewNop()
	}
	anybody := func(context.Context, bool, string) error { return nil }
	if deps.Allow == nil {
		deps.Allow = anybody
	}
	if deps.BeforeWrite == nil {
		deps.BeforeWrite = func(cluster.TopicID) error { return nil }
	}
	leaseNow := deps.Now
	if deps.Now == nil {
		deps.Now, leaseNow = time.Now, new(hostclock.Clock).Now
	}
	if deps.RecordClock == nil {
		deps.RecordClock = deps.Now
	}
	in, err := openIngress(deps.DB, deps.Prefix, cfg)
	if err != nil {
		return nil, err
	}
	s := &Service{cfg: cfg, deps: deps, router: deps.Router, in: in, log: deps.Logger}
	if deps.FetchHandover == nil {
		s.deps.FetchHandover = s.fetchHandover
	}
	s.life, s.end = context.WithCancel(context.Background())
	s.peers = newPeers(deps, cfg.AppendsPerOwner)
	s.disk = diskGuard{free: deps.DiskFree, reserve: cfg.DiskReserve, now: deps.Now}
	s.peers.local = &peer{local: true, client: s.Owner(), longPoll: s.Owner(), groups: groupHandler{s, anybody},
		follow: followHandler{s, anybody}, logs: logHandler{s}, slots: make(chan struct{}, cfg.AppendsPerOwner)}
	s.dispatcher = &dispatcher{s: s, leaseNow: leaseNow}
	s.direct = &directAppender{d: s.dispatcher, pending: map[cluster.NodeID]*pendingBatch{}}
	s.direct.runtime = liveAppends{s.direct}
	s.owned = newOwnedPartitions(cfg, deps, &s.Stats)
	s.lag.last = map[cluster.TopicID]reportedGroups{}
	s.followers = &followers{s: s}
	s.followers.mu.running, s.followers.mu.filling = map[cluster.PartitionID]*follower{}, map[cluster.PartitionID]bool{}
	return s, nil
}

// Register registers the handlers on server, which must convert domain errors to wire errors.
func (s *Service) Register(server *connect.Server) {
	nodev1connect.RegisterDataServiceHandler(server, dataHandler{s, true})
	nodev1connect.RegisterOwnerServiceHandler(server, servedOwner{ownerHandler{s}})
	nodev1connect.RegisterGroupServiceHandler(server, s.Groups())
	nodev1connect.RegisterFollowServiceHandler(server, s.Follow())
	nodev1connect.RegisterLogServiceHandler(server, logHandler{s})
	nodev1connect.RegisterHandoverServiceHandler(server, s.Handover())
}

// Data returns the handler for producers and consumers. It and the following accessors are for callers without a
// server, such as the simulation.
func (s *Service) Data() nodev1connect.DataServiceHandler { return dataHandler{s, false} }

// Owner returns the handler for requests to a partition's owner.
func (s *Service) Owner() nodev1connect.OwnerServiceHandler { return ownerHandler{s} }

// Groups returns the handler for consumer group administration.
func (s *Service) Groups() nodev1connect.GroupServiceHandler { return groupHandler{s, s.deps.Allow} }

// Follow returns the handler for following and filling topics.
func (s *Service) Follow() nodev1connect.FollowServiceHandler { return followHandler{s, s.deps.Allow} }

// sweepEvery is how often the state of closed partitions is freed.
const sweepEvery = 5 * time.Second

// Run delivers the queue until ctx ends. After it returns, no handler uses the database and requests are refused. Call
// it only once.
func (s *Service) Run(ctx context.Context) {
	var wg sync.WaitGroup
	wg.Go(func() { s.dispatcher.run(ctx) })
	wg.Go(func() {
		// A request for a closed log frees that log's state. The sweep covers partitions that get no requests.
		for wait(ctx, nil, time.Now().Add(sweepEvery)) {
			s.owned.sweep()
		}
	})
	wg.Go(func() {
		for wait(ctx, nil, time.Now().Add(sweepEvery)) {
			s.reclaimQueueSpace(ctx)
		}
	})
	wg.Go(func() { s.followers.run(ctx) })
	s.direct.open.Store(true)
	<-ctx.Done()
	s.gate.Lock()
	s.gate.stopping = true
	s.gate.Unlock()
	s.end()
	wg.Wait()
	s.requests.Wait()
	s.direct.wg.Wait()
	s.owned.clear()
}

// enter registers a request, or fails during shutdown. After a success the caller must call leave.
func (s *Service) enter() error {
	s.gate.RLock()
	defer s.gate.RUnlock()
	if s.gate.stopping {
		return retryLater(cluster.CauseStopping, "the agent is stopping")
	}
	s.requests.Add(1)
	return nil
}

func (s *Service) leave() { s.requests.Done() }

// Depth returns the records and bytes that are accepted and not yet delivered.
func (s *Service) Depth() (uint64, cluster.Bytes) {
	records, bytes := s.in.depth()
	return records, cluster.Bytes(bytes)
}

// retryableError returns an error with a retry delay. field names the limiting setting, if there is one.
func retryableError(reason cluster.Reason, field, format string, args ...any) error {
	e := cluster.Errorf(reason, format, args...)
	e.Field, e.RetryAfter = field, time.Second
	return e
}

// diskGuard refuses produce when the disk is nearly full. The reading is cached.
type diskGuard struct {
	free    func() (cluster.Bytes, error)
	reserve cluster.Bytes
	now     func() time.Time

	mu   sync.Mutex
	read time.Time
	last cluster.Bytes
	err  error
}

func (g *diskGuard) check() error {
	if g.free == nil || g.reserve == 0 {
		return nil
	}
	g.mu.Lock()
	defer g.mu.Unlock()
	if now := g.now(); g.read.IsZero() || now.Sub(g.read) > time.Second {
		g.last, g.err = g.free()
		g.read = now
	}
	// If the free space is unknown, let writes proceed and fail on their own.
	if g.err != nil || g.last >= g.reserve {
		return nil
	}
	return retryableError(cluster.ReasonLimit, "min_disk_free", "the disk has %d bytes left, min_disk_free is %d",
		g.last, g.reserve)
}
