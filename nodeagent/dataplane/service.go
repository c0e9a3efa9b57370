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
	"github.com/naradctl/naradctl-plane/proto/naradnode/v1/nodev1connect"
)

// Deps is what a Service uses. All fields without "may be nil" are needed.
type Deps struct {
	// DB is borrowed; it must stay open until Run has returned. Prefix is the service's own key range.
	DB     *pebble.DB
	Prefix []byte
	Logs   Logs
	Router *Router
	Self   cluster.NodeID
	// LeaseTTL is the cluster's present lease_ttl.
	LeaseTTL func() time.Duration
	// AcceptsProduce returns nil, or why this agent takes no more records (BLOCKED while draining, naming
	// other agents).
	AcceptsProduce func() error
	// Allow says why the caller of a context may not write to a topic, or read it; with no topic, why it is no other
	// agent. May be nil: everybody may.
	Allow func(ctx context.Context, writes bool, topic string) error
	// DiskFree returns the free bytes of the agent's disk. May be nil: no disk guard.
	DiskFree func() (cluster.Bytes, error)
	// Room says why the disk has no room for anything new, whatever DiskReserve is; nil when it has. May be nil.
	Room func() error
	// HTTPClient dials other agents, and WaitingClient for calls that wait and are mostly given up, by HTTP/2. Scheme
	// is "http" or "https".
	HTTPClient, WaitingClient connecthttp.HTTPClient
	Scheme                    string
	// Now is the clock of reservations, deliveries and record times; nil is time.Now.
	Now func() time.Time
	// Store holds the Logs, and is used to verify and repair them. May be nil: both are then refused.
	Store *partitionlog.Store
	// ConfirmOpened reports whether the controllers confirm that this node owns a partition and has opened it before.
	// May be nil: a partition without any files is then not repaired.
	ConfirmOpened func(context.Context, cluster.PartitionID) bool
	// Repaired is called after a repair, to open a closed partition and report its health. May be nil.
	Repaired func(context.Context, cluster.PartitionID)
	// Logger may be nil.
	Logger *zap.Logger
}

// Service is an agent's data plane. Make it with New, drive it with Run.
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
	holds      holds
	disk       diskGuard
	Stats      Stats
	log        *zap.Logger

	// requests counts handlers that use the database; stopping refuses new ones.
	gate struct {
		sync.RWMutex
		stopping bool
	}
	requests sync.WaitGroup
	// life ends when the service stops.
	life context.Context
	end  context.CancelFunc
}

// Stats counts since the start of the process. All count records but Refused and Late, which count appends.
type Stats struct {
	// Accepted records are durable; Delivered were acknowledged by an owner, of which Rerouted to another partition
	// than their own. Discarded belonged to deleted topics.
	Accepted, Delivered, Rerouted, Discarded atomic.Uint64
	// Refused appends were not acknowledged and repeated, of which Late were acknowledged after lease_ttl.
	Refused, Late atomic.Uint64
	// Consumed records were handed out by this node as owner, of which Redelivered not for the first time.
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
	leaseNow := deps.Now
	if deps.Now == nil {
		deps.Now, leaseNow = time.Now, new(hostclock.Clock).Now
	}
	in, err := openIngress(deps.DB, deps.Prefix, cfg)
	if err != nil {
		return nil, err
	}
	s := &Service{cfg: cfg, deps: deps, router: deps.Router, in: in, log: deps.Logger}
	s.life, s.end = context.WithCancel(context.Background())
	s.peers = newPeers(deps, cfg.AppendsPerOwner)
	s.disk = diskGuard{free: deps.DiskFree, reserve: cfg.DiskReserve, now: deps.Now}
	s.peers.here = &peer{here: true, client: s.Owner(), waiting: s.Owner(), groups: groupHandler{s, anybody},
		follow: followHandler{s, anybody}, logs: logHandler{s}, slots: make(chan struct{}, cfg.AppendsPerOwner)}
	s.dispatcher = &dispatcher{s: s, leaseNow: leaseNow}
	s.direct = &directAppender{d: s.dispatcher, pending: map[cluster.NodeID]*pendingBatch{}}
	s.owned = newOwnedPartitions(cfg, deps, &s.Stats)
	s.followers = &followers{s: s}
	s.followers.mu.running, s.followers.mu.filling = map[cluster.PartitionID]*follower{}, map[cluster.PartitionID]bool{}
	return s, nil
}

// Register adds the handlers to a server, which is to turn domain errors into what callers get.
func (s *Service) Register(server *connect.Server) {
	nodev1connect.RegisterDataServiceHandler(server, dataHandler{s, true})
	nodev1connect.RegisterOwnerServiceHandler(server, s.Owner())
	nodev1connect.RegisterGroupServiceHandler(server, s.Groups())
	nodev1connect.RegisterFollowServiceHandler(server, s.Follow())
	nodev1connect.RegisterLogServiceHandler(server, logHandler{s})
}

// Data, Owner, Groups and Follow are the clients' side, the owner's side, consumer groups and what followers ask, for
// who does without a server, such as a simulation.
func (s *Service) Data() nodev1connect.DataServiceHandler { return dataHandler{s, false} }

// Owner is documented at Data.
func (s *Service) Owner() nodev1connect.OwnerServiceHandler { return ownerHandler{s} }

// Groups is documented at Data.
func (s *Service) Groups() nodev1connect.GroupServiceHandler { return groupHandler{s, s.deps.Allow} }

// Follow is documented at Data.
func (s *Service) Follow() nodev1connect.FollowServiceHandler { return followHandler{s, s.deps.Allow} }

// sweepEvery is how often the memory of closed partitions is looked for.
const sweepEvery = 5 * time.Second

// Run delivers the queue until ctx ends. When it returns no handler uses the database any more, and later
// requests are refused. It is called once.
func (s *Service) Run(ctx context.Context) {
	var wg sync.WaitGroup
	wg.Go(func() { s.dispatcher.run(ctx) })
	wg.Go(func() {
		// A request that meets a log that is not open any more tears down what belongs to it. This is for partitions
		// that nobody asks for.
		for wait(ctx, nil, time.Now().Add(sweepEvery)) {
			s.owned.sweep()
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

// enter begins a request; the caller must call leave. It fails when the service stops.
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

// notNow refuses what may succeed a little later. field is the setting that is in the way, if it is one.
func notNow(reason cluster.Reason, field, format string, args ...any) error {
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
	// A disk that can't be asked is judged by its writes.
	if g.err != nil || g.last >= g.reserve {
		return nil
	}
	return notNow(cluster.ReasonLimit, "min_disk_free", "the disk has %d bytes left, min_disk_free is %d",
		g.last, g.reserve)
}
