package nodeagent

import (
	"cmp"
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"net/http"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"connectrpc.com/connect/v2"
	"github.com/cockroachdb/pebble/v2"
	"github.com/cockroachdb/pebble/v2/vfs"
	"go.uber.org/zap"
	"golang.org/x/sync/errgroup"

	"github.com/naradctl/naradctl-plane/internal/cluster"
	"github.com/naradctl/naradctl-plane/internal/rpc/access"
	"github.com/naradctl/naradctl-plane/internal/rpc/dial"
	"github.com/naradctl/naradctl-plane/internal/rpc/failover"
	"github.com/naradctl/naradctl-plane/internal/rpc/wire"
	"github.com/naradctl/naradctl-plane/internal/telemetry/tracing"
	"github.com/naradctl/naradctl-plane/nodeagent/stores"
	"github.com/naradctl/naradctl-plane/proto/naradnode/v1/nodev1connect"
	planev1 "github.com/naradctl/naradctl-plane/proto/naradplane/v1"
	"github.com/naradctl/naradctl-plane/transfer"
	"github.com/naradctl/naradctl-plane/transfer/store"
)

// Routes follows the watch of all routes.
type Routes interface {
	// Apply folds a whole snapshot (reset) or one whole revision. Revision zero is the cached view of a
	// start without a control plane.
	Apply(reset bool, rev cluster.Revision, changes []cluster.Change)
}

// Ingress is the queue of records that were accepted and not yet appended.
type Ingress interface {
	Depth() (records uint64, bytes cluster.Bytes)
}

// Plane is what the agent needs of a data plane. Nil fields are left out: no routes are watched, the
// queue counts as empty, and salvage waits.
type Plane struct {
	Routes   Routes
	Ingress  Ingress
	Producer transfer.Producer
	// LostPeers are the addresses of other agents that do not answer, and why.
	LostPeers func() map[string]string
	// Following sums up the partitions here that take the records of others, by topic.
	Following func() []*planev1.FollowReport
}

// Deps are what an agent is given.
type Deps struct {
	// OpenStore opens the stores of partitions, which the agent shuts down. The log asks lease before it acknowledges
	// an append to a partition with an outbound marker. Required.
	OpenStore func(lease store.LeaseCheck) (*stores.Stores, error)
	// FS holds the agent's database; nil is the real disk.
	FS vfs.FS
	// Room says why the disk has no room for anything new; nil when it has. May be nil.
	Room func() error
	// TLS secures calls to controllers and peers; nil is plain HTTP.
	TLS *tls.Config
	// Log may be nil.
	Log *zap.Logger
	// OnMoveFinished, when set, is called when a move has come to its end here. It must not block.
	OnMoveFinished func(p cluster.PartitionID, move cluster.MoveID, stats cluster.MoveStats)
	// OnOpened, when set, is called for every open partition with its topic's record: soon after it was
	// opened or the topic changed, and now and then. It must not block.
	OnOpened func(p cluster.PartitionID, topic cluster.Topic)
}

// Agent is a node's life. New makes it, Attach gives it a data plane, Run runs it once, Close releases
// its files. All other methods are safe for concurrent use.
type Agent struct {
	cfg       Config
	deps      Deps
	log       *zap.Logger
	db        *DB
	store     *stores.Stores
	client    *Client
	control   control
	peers     *http.Client
	sources   *failover.Conns
	session   *session
	source    *transfer.Source
	mover     *transfer.Mover
	reclaimer *transfer.Reclaimer
	plane     Plane
	rec       *reconciler
	reporter  reporter
	watches   []*watcher

	setBack setBack
	access  accessList
	topics  topicRecords
	endings atomic.Uint64

	joined            atomic.Bool // see Joined
	unadmitted        atomic.Bool // see trackAdmission
	controllerMembers atomic.Pointer[[]string]

	registeredOnce  sync.Once
	registeredFirst chan struct{}
	firstView       chan struct{} // closed when the control plane has sent one

	// orderIDs identifies the orders of the previous heartbeat response. It is owned by the session's goroutine.
	orderIDs []uint64

	mu struct {
		sync.Mutex
		view *View
		// synced: the view came from the control plane in this process. resumed: journaled moves were
		// taken up, so that what no move claims really is an orphan.
		synced, resumed bool
		// reclaimAfter is the setting that was applied last.
		reclaimAfter time.Duration
		cacheDirty   bool
		// self is this node's latest record. It outlives the node's removal, which the watch may show
		// before a heartbeat is refused.
		self         cluster.Node
		refusedSince time.Time        // since when produce is refused; zero when it is not
		refusedBy    cluster.Revision // by which drain
		// drainRecorded is set once the current refusal is durable; see recordDrain.
		drainRecorded bool
	}
}

// New opens the data directory, takes the next incarnation, and opens the store. No partition is served
// yet and nothing is dialled.
func New(cfg Config, deps Deps) (*Agent, error) {
	if err := cfg.Validate(); err != nil {
		return nil, err
	}
	deps.FS = cmp.Or(deps.FS, vfs.Default)
	if deps.Room == nil {
		deps.Room = func() error { return nil }
	}
	log := cmp.Or(deps.Log, zap.NewNop()).With(zap.String("node", string(cfg.NodeID)))
	db, err := OpenDB(DBOptions{Dir: cfg.DataDir, NodeID: cfg.NodeID, FS: deps.FS, Log: log})
	if err != nil {
		return nil, err
	}
	a := &Agent{
		cfg: cfg, deps: deps, log: log, db: db, registeredFirst: make(chan struct{}), firstView: make(chan struct{}),
	}
	if err := a.build(); err != nil {
		return nil, errors.Join(err, a.Close())
	}
	return a, nil
}

func (a *Agent) build() error {
	removed, err := a.db.Removed()
	if err != nil {
		return err
	}
	if removed {
		return fmt.Errorf("data directory %s: %w", a.cfg.DataDir, ErrRemoved)
	}
	if _, err := a.db.NextIncarnation(); err != nil {
		return err
	}
	if err := a.access.load(a.db); err != nil {
		return err
	}
	joined, err := a.db.joined()
	if err != nil {
		return err
	}
	a.joined.Store(joined)
	a.mu.view = NewView()
	a.client = NewClient(ClientOptions{
		Controllers: a.cfg.Controllers, CallTimeout: a.cfg.CallTimeout, DialTimeout: a.cfg.DialTimeout,
		TLS: a.deps.TLS,
	})
	a.control = control{client: a.client, node: a.cfg.NodeID, seen: a.seen}
	a.session = newSession(a.cfg, a.db, a.control, sessionHooks{
		report: a.report, seen: a.seen, accepted: a.reporter.accepted, superseded: a.fence,
		registered: a.registered, unknown: a.unknownNode, suspect: a.suspect, claim: a.claim, orders: a.orders,
		recorded: a.recorded, reached: a.reached, access: a.access.heard,
	}, a.log)
	if a.store, err = a.deps.OpenStore(a.session.LeaseValid); err != nil {
		return fmt.Errorf("open the partition store: %w", err)
	}
	a.rec = newReconciler(a)
	// There is no overall time-out: copies take as long as they progress.
	peers := dial.HTTP1(a.deps.TLS, a.cfg.DialTimeout, 16)
	peers.ReadBufferSize = 256 << 10
	a.peers = &http.Client{Transport: tracing.Carry(peers)}
	a.sources = framedConns(a.peers.Transport, a.deps.TLS != nil)
	return a.buildTransfer()
}

func (a *Agent) buildTransfer() (err error) {
	node := transfer.Node{
		ID: a.cfg.NodeID, Store: a.store, Control: a.control, Journal: a.db.Journal(), HTTP: a.peers,
		BaseURL: a.baseURL, Log: a.log, Cluster: a.clusterID, CallTimeout: a.callTimeout(),
	}
	a.source, err = transfer.NewSource(transfer.SourceConfig{
		Node: node, Session: a.session.Incarnation, OnRedirected: a.rec.touch, OnEnded: a.rec.touch,
		Authorize: access.Node,
	})
	if err != nil {
		return fmt.Errorf("load outbound markers: %w", err)
	}
	a.mover, err = transfer.NewMover(transfer.MoverConfig{
		Node:          node,
		Settings:      cluster.DefaultSettings(),
		Open:          a.source.Owned,
		OnOpened:      a.opened,
		OnClosedStale: a.rec.touch,
		OnFinished: func(p cluster.PartitionID, m cluster.MoveID, st cluster.MoveStats) {
			a.moveFinished(p)
			if a.deps.OnMoveFinished != nil {
				a.deps.OnMoveFinished(p, m, st)
			}
		},
		FreeDisk:     a.freeDisk,
		Topic:        a.store.Topic,
		LogTransport: func(address string) connect.Transport { return a.sources.At(address) },
	})
	if err != nil {
		return fmt.Errorf("load the move journal: %w", err)
	}
	return nil
}

// clusterID is the id of the cluster that the directory belongs to; empty when that can't be read.
func (a *Agent) clusterID() cluster.ClusterID {
	id, err := a.db.ClusterID()
	if err != nil {
		a.log.Debug("cannot read the cluster ID for tracing", zap.Error(err))
	}
	return id
}

// newReclaimer makes what works on copies that moves took away.
func (a *Agent) newReclaimer() *transfer.Reclaimer {
	producer := a.plane.Producer
	if producer == nil {
		producer = noProducer{}
	}
	r := a.source.Reclaimer(producer, a.reclaimAfter, a.addressOf)
	r.Busy = a.mover.Busy
	r.Observed = a.observedMove
	return r
}

// observedMove returns what the view has of a move that has ended.
func (a *Agent) observedMove(p cluster.PartitionID, move cluster.MoveID) transfer.MoveView {
	a.mu.Lock()
	defer a.mu.Unlock()
	outcome, ended := a.mu.view.Outcomes[p][move]
	assignment := a.mu.view.Assignments[p]
	owner, known := a.mu.view.Nodes[assignment.Owner]
	if !ended || !known {
		return transfer.MoveView{}
	}
	return transfer.MoveView{Assignment: &assignment, Owner: &owner, Outcome: &outcome}
}

// newPerformer makes what does the reconciler's decisions.
func (a *Agent) newPerformer() *Performer {
	return &Performer{
		Self: a.cfg.NodeID, Store: a.store, Control: a.control, Moves: a.moves(), Log: a.log, Now: time.Now,
		ReclaimAfter: a.reclaimAfter, Resync: a.cfg.ResyncInterval, Situation: a.rec.situation, Changed: a.rec.touch,
		Opened: func(p cluster.PartitionID, epoch cluster.Epoch) { a.rec.setEpoch(p, epoch); a.configure(p) },
	}
}

// noProducer keeps salvage waiting.
type noProducer struct{}

// Produce refuses.
func (noProducer) Produce(context.Context, cluster.TopicID, []store.Record) error {
	return errors.New("this agent has no data plane to produce salvaged records with")
}

func (a *Agent) addressOf(id cluster.NodeID) (string, bool) {
	a.mu.Lock()
	defer a.mu.Unlock()
	n, ok := a.mu.view.Nodes[id]
	return n.Address, ok
}

// callTimeout lets one call of a move try every controller.
func (a *Agent) callTimeout() time.Duration {
	return a.cfg.CallTimeout * time.Duration(len(a.cfg.Controllers)+1)
}

func (a *Agent) baseURL(address string) string {
	if a.deps.TLS != nil {
		return "https://" + address
	}
	return "http://" + address
}

// Attach gives the agent its data plane. Call it before Run.
func (a *Agent) Attach(p Plane) { a.plane = p }

// Pebble is the agent's database, for the ingress queue under IngressPrefix. It is open until Close.
func (a *Agent) Pebble() *pebble.DB { return a.db.Pebble() }

// Want has a partition that a client asks for, and that is not open, opened before others. It is cheap.
func (a *Agent) Want(p cluster.PartitionID) { a.rec.want(p) }

// Ended has a partition opened again whose service has ended by itself. Those that were known to have are not counted
// anew.
func (a *Agent) Ended(p cluster.PartitionID, known bool) {
	if !known {
		a.endings.Add(1)
	}
	a.rec.touch(p)
}

// Endings counts the services that have ended by themselves since the agent's start.
func (a *Agent) Endings() uint64 { return a.endings.Load() }

// InMaintenance says whether somebody works on this node's host.
func (a *Agent) InMaintenance() bool {
	a.mu.Lock()
	defer a.mu.Unlock()
	return a.mu.self.Maintenance
}

// LeaseValid says whether the node's lease is valid now.
func (a *Agent) LeaseValid() bool { return a.session.LeaseValid() }

// LeaseTTL is how long a lease lasts, as the leader said last; the usual value before it has.
func (a *Agent) LeaseTTL() time.Duration { return a.session.leaseTTL() }

// Incarnation returns the present incarnation and whether the cluster has registered it.
func (a *Agent) Incarnation() (cluster.Incarnation, bool) { return a.session.Incarnation() }

// StoreID is the data directory's identity.
func (a *Agent) StoreID() cluster.StoreID { return a.db.StoreID() }

// Handlers registers the services for other agents and the leader on a Connect server, whose errors wire.Errors makes,
// and mounts the bulk reads on mux. The caller mounts the server.
func (a *Agent) Handlers(mux *http.ServeMux, server *connect.Server) {
	a.source.RegisterConnect(server)
	a.mover.RegisterConnect(server)
	nodev1connect.RegisterCopyServiceHandler(server, copyService{a})
	mux.Handle("GET /transfer/v1/", a.source.Handler())
}

// Run runs the agent until ctx ends (nil), or until the cluster refuses the node for good, which the
// error says with its remedy; ErrRemoved after a decommission. It waits for all that it started.
func (a *Agent) Run(ctx context.Context) error {
	a.reclaimer = a.newReclaimer()
	a.rec.performer = a.newPerformer()
	if err := a.boot(ctx); err != nil {
		return err
	}
	history, err := a.newHistoryGuard(ctx)
	if err != nil {
		return err
	}
	a.watches = []*watcher{a.newWatcher("node", nodeWatch(a.cfg.NodeID), history.guardNode(a.applyNode))}
	if a.plane.Routes != nil {
		a.watches = append(a.watches, a.newWatcher("routes", routesWatch, history.guard(a.plane.Routes.Apply)))
	}
	g, gctx := errgroup.WithContext(ctx)
	g.Go(func() error { return history.run(gctx) })
	g.Go(func() error { return a.session.run(gctx) })
	g.Go(func() error { a.awaitRegistration(gctx); a.rec.run(gctx); return nil })
	g.Go(func() error { a.resume(gctx); return nil })
	g.Go(func() error { a.housekeep(gctx); return nil })
	g.Go(func() error { a.access.follow(gctx, a.client, a.db, a.log); return nil })
	a.trackAdmission(a.watches[0])
	for _, w := range a.watches {
		g.Go(func() error { w.run(gctx); return nil })
	}
	err = g.Wait()
	a.mover.Close()
	a.source.Close()
	a.saveCache()
	return err
}

// Close releases the store, the database and the directory's lock. Run must have ended, and whoever uses
// Pebble.
func (a *Agent) Close() error {
	var errs []error
	if a.client != nil {
		a.client.Close()
	}
	if a.peers != nil {
		a.sources.CloseIdle() // including the connections of a.peers
	}
	if a.store != nil {
		errs = append(errs, a.store.Shutdown())
	}
	errs = append(errs, a.db.Close())
	return errors.Join(errs...)
}

// boot serves what can be served without a control plane: owned partitions without an outbound marker, by
// the cached view. Invariant I7: marked ones are fenced first.
func (a *Agent) boot(ctx context.Context) error {
	cached, seen, err := a.db.LoadView()
	if err != nil {
		// A cache that can't be read is no reason not to start: the watch brings it anew.
		a.log.Warn("cached view unreadable, waiting for the controllers", zap.Error(err))
	}
	topics, records, err := a.db.loadTopics()
	if err != nil {
		a.log.Warn("records of topics unreadable, waiting for the controllers", zap.Error(err))
	}
	a.topics = records
	a.mu.Lock()
	a.mu.view.Fold(true, 0, cached)
	for _, t := range topics { // their records are never older than the cache
		a.mu.view.Topics[t.ID] = t
	}
	a.mu.self = a.mu.view.Nodes[a.cfg.NodeID]
	a.mu.view.Revision = seen // controllers that are behind it were put back to an earlier time
	a.controllerMembers.Store(new(a.mu.view.ControllerAddresses()))
	if a.cfg.FollowControllers {
		a.client.Learn(a.mu.view.ControllerAddresses())
	}
	a.mu.Unlock()
	if a.plane.Routes != nil && len(cached) > 0 {
		a.plane.Routes.Apply(true, 0, cached)
	}
	if err := a.fence(ctx); err != nil {
		// Nothing is open yet, and what could not be opened frozen stays closed.
		a.log.Error("cannot open partitions with outbound markers; they stay closed", zap.Error(err))
	}
	a.rec.touchAll()
	return nil
}

func (a *Agent) newWatcher(name string, open opener, apply folder) *watcher {
	return a.client.watch(open, apply, a.cfg.WatchIdle, a.log.With(zap.String("watch", name)))
}

// fence freezes every marked partition.
func (a *Agent) fence(ctx context.Context) error {
	return a.moves().Fence(ctx, a.cfg.NodeID, func(p cluster.PartitionID) (cluster.Assignment, bool) {
		a.mu.Lock()
		defer a.mu.Unlock()
		as, ok := a.mu.view.Assignments[p]
		// By the cached view no service is started: see decideOwned.
		return as, ok && (a.mu.synced || a.mu.view.Topics[p.Topic].Store == "")
	})
}

func (a *Agent) moves() Moves { return Moves{a.source, a.mover} }

// registered lets the source side resolve what it fenced, and, the first time, moves go on.
func (a *Agent) registered() {
	a.joined.Store(true)
	a.unadmitted.Store(false)
	a.source.Registered()
	a.registeredOnce.Do(func() { close(a.registeredFirst) })
}

// unknownNode is asked when the cluster does not know this node. A decommissioned node with nothing left stops for
// good; any other (a control plane restored from an older copy) registers again, since it has data.
func (a *Agent) unknownNode() error {
	if !a.drained() || !a.empty() {
		a.log.Warn("the cluster does not know this node, registering again")
		return nil
	}
	if err := a.db.SetRemoved(); err != nil {
		return err
	}
	return ErrRemoved
}

// empty reports whether nothing on this disk is needed: no record waits, no copy lies aside, no copy is marked.
func (a *Agent) empty() bool {
	if a.queued() > 0 {
		return false
	}
	copies, err := a.store.Copies()
	if err != nil {
		return false
	}
	for _, c := range copies {
		if c.Place == store.Quarantined {
			return false
		}
	}
	return true
}

// orders passes on what operators ask of moves towards this node.
func (a *Agent) orders(list []*planev1.MoveOrder) {
	repeated := a.orderIDs
	a.orderIDs = nil
	for _, o := range list {
		a.orderIDs = append(a.orderIDs, o.GetId())
		p, m := wire.PartitionFromProto(o.GetPartition()), cluster.MoveID(o.GetMoveId())
		switch {
		case o.GetId() != 0 && slices.Contains(repeated, o.GetId()):
		case o.GetPromote():
			a.mover.Promote(p, m, o.GetAcceptLoss())
		case o.GetInterrupt():
			a.mover.Interrupt(p, m)
		default:
			a.mover.Retry(p)
		}
	}
}

// maxControllers bounds the addresses that one message tells.
const maxControllers = 100

// ControllersAt tells where the controllers are, as the leader says when it dials this node. It counts while none
// answers where they were known to be. The caller must have verified that a controller sent the list.
func (a *Agent) ControllersAt(addresses []string) {
	if a.cfg.FollowControllers && !a.session.LeaseValid() && len(addresses) <= maxControllers {
		a.client.Learn(addresses)
	}
}

// suspect leaves watch streams that may lead nowhere.
func (a *Agent) suspect() {
	for _, w := range a.watches {
		w.Suspect(a.cfg.HeartbeatInterval)
	}
}
