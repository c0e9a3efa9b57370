package main

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"net"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"time"

	"connectrpc.com/connect/v2"
	"connectrpc.com/connect/v2/connecthttp"
	"github.com/cockroachdb/pebble/v2/vfs"
	"go.opentelemetry.io/otel/metric"
	"go.uber.org/zap"

	"github.com/naradctl/naradctl-plane/consensus"
	"github.com/naradctl/naradctl-plane/consensus/etcd"
	"github.com/naradctl/naradctl-plane/consensus/etcdraft"
	"github.com/naradctl/naradctl-plane/fsm"
	"github.com/naradctl/naradctl-plane/internal/cluster"
	"github.com/naradctl/naradctl-plane/internal/config"
	"github.com/naradctl/naradctl-plane/internal/controller"
	"github.com/naradctl/naradctl-plane/internal/controller/api"
	"github.com/naradctl/naradctl-plane/internal/host/datadir"
	"github.com/naradctl/naradctl-plane/internal/host/diskspace"
	"github.com/naradctl/naradctl-plane/internal/rpc/access"
	"github.com/naradctl/naradctl-plane/internal/rpc/dial"
	"github.com/naradctl/naradctl-plane/internal/rpc/rest"
	"github.com/naradctl/naradctl-plane/nodeagent"
	"github.com/naradctl/naradctl-plane/proto/naradnode/v1/nodev1connect"
	planev1 "github.com/naradctl/naradctl-plane/proto/naradplane/v1"
	"github.com/naradctl/naradctl-plane/proto/naradplane/v1/planev1connect"
)

// handOverTimeout bounds the attempt of a stopping leader to hand leadership over.
const handOverTimeout = 3 * time.Second

// controllerNode is a wired controller: consensus, state machine, the leader's loop and the API.
type controllerNode struct {
	cfg     config.Controller
	log     *zap.Logger
	meter   metric.Meter // nil for none
	creds   *credentials // nil for plain HTTP
	ln      net.Listener
	address string
	keeper  keeper
	machine *fsm.Machine
	room    *diskspace.Guard
	// abandon ends what waits for room on the disk.
	abandon context.CancelFunc
	// inner answers everything but raft and metrics; it is replaced when the cluster was found.
	inner   atomic.Pointer[http.Handler]
	serving atomic.Bool
}

// openController locks and reads the data directory, and lets a fresh one join when it is told to.
// Ownership of ln passes to the controllerNode when it succeeds.
func openController(ctx context.Context, c config.Controller, ln net.Listener, creds *credentials, log *zap.Logger, meter metric.Meter) (*controllerNode, error) {
	if _, err := os.Stat(filepath.Join(c.DataDir, restoringDir)); err == nil {
		return nil, cluster.Errorf(cluster.ReasonBlocked, "a restore into %s was not completed: run \"naradctl-plane cluster snapshot restore\" again", c.DataDir)
	}
	n := &controllerNode{cfg: c, log: log, meter: meter, creds: creds, ln: ln, address: advertised(c.AdvertiseAddress(), ln)}
	var err error
	if n.keeper, err = n.openKeeper(ctx); err != nil {
		return nil, err
	}
	n.room = diskspace.New(c.DataDir, log)
	life, abandon := context.WithCancel(context.WithoutCancel(ctx))
	n.abandon = abandon
	n.machine, err = fsm.Open(filepath.Join(c.DataDir, "state"), fsm.Options{
		FS: n.room.FS(life, vfs.Default), Abandon: life.Done(), Logger: log.Named("state").WithOptions(zap.IncreaseLevel(max(zap.WarnLevel, log.Level()))).Sugar(),
	})
	if err != nil {
		abandon()
		return nil, errors.Join(err, n.keeper.close())
	}
	return n, nil
}

func (n *controllerNode) consensusConfig() etcdraft.Config {
	c := n.cfg
	cfg := etcdraft.Config{
		Name:             c.Name,
		AdvertiseAddress: n.address,
		DataDir:          c.DataDir,
		TickInterval:     c.Tick,
		ElectionTicks:    c.ElectionTicks,
		HeartbeatTicks:   c.HeartbeatTicks,
		Scheme:           n.creds.scheme(),
		Locate:           n.recorded,
		RoundTripper:     dial.HTTP1(n.creds.client(), c.Tick*time.Duration(c.ElectionTicks), 4),
	}
	for _, p := range c.ParsePeers() {
		cfg.InitialMembers = append(cfg.InitialMembers, etcdraft.Peer{Name: string(p.Name), Address: p.Address})
	}
	if len(cfg.InitialMembers) == 0 && len(c.Join) == 0 {
		cfg.InitialMembers = []etcdraft.Peer{{Name: c.Name, Address: n.address}}
	}
	return cfg
}

// addresses are those that the replicated state has of all controllers.
func (n *controllerNode) addresses() (all []string) {
	for _, c := range fsm.Get(n.machine, fsm.Reader.Controllers) {
		all = append(all, c.Address)
	}
	return all
}

// recorded is the address that the replicated state has of a controller.
func (n *controllerNode) recorded(id consensus.ID) string {
	for _, c := range fsm.Get(n.machine, fsm.Reader.Controllers) {
		if consensus.ID(c.RaftID) == id {
			return c.Address
		}
	}
	return ""
}

// handler mounts everything on the controller's one listener.
func (n *controllerNode) handler(metrics http.Handler) http.Handler {
	mux := http.NewServeMux()
	mountCommon(mux, metrics)
	if n.keeper.peers != nil {
		mux.Handle("/raft/v1/", n.keeper.peers)
	}
	mux.HandleFunc("/", func(w http.ResponseWriter, r *http.Request) {
		(*n.inner.Load()).ServeHTTP(w, r)
	})
	guard := n.guard()
	n.creds.takeTokens(guard.Tokens)
	return guard.Wrap(access.Routes(), mux)
}

// guard judges by this controller's state, whoever leads.
func (n *controllerNode) guard() *access.Guard {
	return &access.Guard{
		Access:      func() cluster.Access { return fsm.Get(n.machine, fsm.Reader.Access) },
		Controllers: func() []string { return append(n.addresses(), n.address) },
		Nodes: func() (out []string) {
			for _, x := range fsm.Get(n.machine, fsm.Reader.Nodes) {
				out = append(out, x.Address)
			}
			return out
		},
		Node: func(id cluster.NodeID) (address string, ok bool) {
			n.machine.Read(func(r fsm.Reader) {
				var x cluster.Node
				x, ok = r.Node(id)
				address = x.Address
			})
			return address, ok
		},
	}
}

func (n *controllerNode) answerWith(h http.Handler) { n.inner.Store(&h) }

// run serves, finds the cluster, and leads when elected, until ctx ends or the backend stops. started is
// called when the listener serves, which is before there is a leader.
func (n *controllerNode) run(ctx context.Context, metrics http.Handler, started func()) error {
	n.answerWith(waitingHandler(n.keeper.awaits))
	web := serveHTTP(n.ln, n.handler(metrics), n.creds, n.log)
	started()
	backend, err := n.keeper.start(ctx, controller.StateMachine{Machine: n.machine})
	if err != nil {
		web.stop(context.WithoutCancel(ctx))
		return errors.Join(err, n.keeper.close(), n.machine.Close())
	}
	lead, server, err := n.assemble(backend)
	if err != nil {
		web.stop(context.WithoutCancel(ctx))
		return errors.Join(err, backend.Stop(), n.machine.Close())
	}
	n.answerWith(server)
	n.serving.Store(true)

	life, end := context.WithCancel(context.WithoutCancel(ctx))
	defer end()
	var wg sync.WaitGroup
	var failure error
	// It ends with life, or with the backend, whose error is told below.
	wg.Go(func() { _ = lead.Run(life) })
	wg.Go(func() { n.room.Watch(life, func() { lead.StandBack(life) }) })
	select {
	case <-ctx.Done():
		handOver(ctx, backend, n.log)
	case <-backend.Done():
		failure = backend.Err()
	case failure = <-web.failed:
	}
	// Watches end first, so that agents go to other controllers; then requests; then what they use.
	server.Close()
	web.stop(context.WithoutCancel(ctx))
	end()
	wg.Wait()
	return errors.Join(failure, n.close(backend))
}

// close ends consensus and the state machine. On a full disk the state stays as a crash leaves it: the next start takes the rest from
// the log.
func (n *controllerNode) close(backend consensus.Backend) error {
	defer n.abandon()
	if err := n.room.CheckStart(); err != nil {
		n.log.Warn("stopping without writing the state", zap.Error(err))
		n.abandon()
		_ = backend.Stop()
		_ = n.machine.Close()
		return nil
	}
	return errors.Join(backend.Stop(), n.machine.Close())
}

// assemble makes the leader's loop, and the API in front of it.
func (n *controllerNode) assemble(backend running) (*controller.Controller, *api.Server, error) {
	peers := dial.HTTP2(n.creds.client(), 2*time.Second)
	at := func(address string) *connect.Client {
		return connect.NewClient(connecthttp.NewTransport(&http.Client{Transport: peers}, n.creds.scheme()+"://"+address))
	}
	cfg := controller.DefaultConfig()
	cfg.Name = cluster.ControllerName(n.cfg.Name)
	cfg.ClusterID = cluster.ClusterID(backend.ClusterID())
	cfg.LeaseTTL = n.cfg.LeaseTTL
	cfg.DeadAfter = n.cfg.DeadAfter
	cfg.SlowTick = n.cfg.PlanInterval
	cfg.Meter = n.meter
	cfg.Version = version
	cfg.Dial = dialer(n.creds, n.addresses)
	cfg.Room = n.room.Check
	cfg.Ask = func(ctx context.Context, address string) (*planev1.GetControllerStateResponse, error) {
		return planev1connect.NewClusterServiceClient(at(address)).GetControllerState(ctx, &planev1.GetControllerStateRequest{})
	}
	cfg.Agent = func(address string) controller.Agent {
		return controller.Agent{
			DirectoryServiceClient: nodev1connect.NewDirectoryServiceClient(at(address)), CopyServiceClient: nodev1connect.NewCopyServiceClient(at(address)),
		}
	}
	lead := controller.New(cfg, backend, n.machine, n.log)
	measured, err := controllerCalls.Server(n.meter)
	if err == nil && n.meter != nil {
		err = observeDisk("naradplane", n.meter, n.room)
	}
	if err != nil {
		return nil, nil, err
	}
	server, err := api.New(api.Deps{
		Interceptors: []connect.ServerInterceptor{measured, n.guard().OwnNode()},
		Controller:   lead, Backend: backend, Machine: n.machine, Logger: n.log,
		Forward: peers, Scheme: n.creds.scheme(),
	})
	return lead, server, err
}

// handOver lets a stopping leader name its successor, which saves the others an election time-out.
func handOver(ctx context.Context, b consensus.Backend, log *zap.Logger) {
	st := b.Status()
	other := func(m consensus.MemberStatus) bool { return m.Role == consensus.Voter && m.ID != st.Self }
	if !st.IsLeader() || !slices.ContainsFunc(st.Members, other) {
		return
	}
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), handOverTimeout)
	defer cancel()
	if err := b.TransferLeadership(ctx, 0); err != nil {
		log.Info("leadership was not handed over, the others elect", zap.Error(err))
	}
}

// runController is the controller daemon.
func runController(ctx context.Context, d *daemonEnv, c config.Config) error {
	ln, creds, end, err := d.receive(ctx, "controller", "naradplane", c.TLS, c.Controller.Listen, c.Controller.AdvertiseAddress(), c.Controller.DataDir)
	if err != nil {
		return err
	}
	defer end()
	n, err := openController(ctx, c.Controller, ln, creds, d.Log, d.Meters.Meter("naradplane"))
	if err != nil {
		return errors.Join(startRefused("controller", c.Controller.DataDir, err), ln.Close())
	}
	err = n.run(ctx, d.Metrics, func() {
		d.announce("controller %s listening on %s, advertised as %s", c.Controller.Name, ln.Addr(), n.address)
		d.Log.Info("controller started", zap.String("name", c.Controller.Name), zap.String("listen", ln.Addr().String()),
			zap.String("advertise", n.address), zap.String("data_dir", c.Controller.DataDir), zap.Strings("peers", c.Controller.Peers))
		notify := notifyReady(d.Log, "serving on "+n.address, selfCheck(ln, n.address, creds))
		context.AfterFunc(ctx, notify.stopping)
	})
	switch {
	case errors.Is(err, consensus.ErrRemoved) && n.serving.Load():
		// The end that a removal leads to.
		d.announce("controller %s was removed from the cluster: its data directory %s is of no use any more", c.Controller.Name, c.Controller.DataDir)
		return nil
	case err != nil && !n.serving.Load() && ctx.Err() == nil:
		return startRefused("controller", c.Controller.DataDir, err)
	case errors.Is(err, etcdraft.ErrOlderCopy):
		return withCode(codeRefused, fmt.Errorf("controller %s ends: %w", c.Controller.Name, err))
	case ctx.Err() != nil && errors.Is(err, context.Canceled):
		return nil // asked to stop before the cluster was found
	}
	return err
}

// refusals are faults that a restart does not cure.
var refusals = []error{datadir.ErrInUse, datadir.ErrOtherKind, etcdraft.ErrForeignStore, etcdraft.ErrStateMismatch, etcdraft.ErrOlderCopy, consensus.ErrRemoved,
	etcd.ErrForeign, etcd.ErrSetBack, nodeagent.ErrRemoved}

// hopeless reports whether starting again would end the same way.
func hopeless(err error) bool {
	_, damaged := errors.AsType[*etcdraft.DamageError](err)
	return damaged || slices.ContainsFunc(refusals, func(r error) bool { return errors.Is(err, r) })
}

// startRefused says which daemon did not start, and marks what a restart does not cure, so that a service
// manager does not try.
func startRefused(daemon, dir string, err error) error {
	wrapped := fmt.Errorf("%s does not start with data directory %s: %w", daemon, dir, err)
	if errors.Is(err, fs.ErrPermission) || errors.Is(err, syscall.EROFS) {
		wrapped = fmt.Errorf("%w; the directory must be writable for this user, or choose another one with --data-dir", wrapped)
	}
	if hopeless(err) {
		return withCode(codeRefused, wrapped)
	}
	return wrapped
}

// joinTimeout bounds the search for a leader that admits a new controller.
const joinTimeout = time.Minute

// askToJoin has an existing cluster admit this controller as a learner. Asking again after an unknown outcome is
// answered like the first time, since name and store id are the same.
func askToJoin(ctx context.Context, c config.Controller, creds *credentials, address, storeID string) (*etcdraft.JoinInfo, error) {
	a := &app{addrs: c.Join, timeout: joinTimeout, creds: creds, joining: true}
	defer a.close()
	req := &planev1.AddControllerRequest{Name: c.Name, Address: address, StoreId: storeID}
	m, err := call(ctx, a, clients.AddController, req)
	if err != nil {
		return nil, fmt.Errorf("join through %s: %w", strings.Join(c.Join, ", "), err)
	}
	info := &etcdraft.JoinInfo{ClusterID: m.GetClusterId(), Self: memberOf(m.GetController())}
	for _, k := range m.GetControllers() {
		info.Members = append(info.Members, memberOf(k))
	}
	return info, nil
}

func memberOf(c *planev1.Controller) consensus.Member {
	role := consensus.Voter
	if c.GetLearner() {
		role = consensus.Learner
	}
	return consensus.Member{
		ID: consensus.ID(c.GetRaftId()), Name: c.GetName(), Address: c.GetAddress(), StoreID: c.GetStoreId(), Role: role,
	}
}

// waitingHandler answers for a controller that has not found its cluster yet: it lives, it is not ready, and
// every call is told that there is no leader.
func waitingHandler(why string) http.Handler {
	mux := http.NewServeMux()
	mountHealth(mux, "", func() []string { return []string{why} })
	mux.Handle(rest.NewHealth(func() []string { return []string{why} },
		planev1connect.NodeServiceName, planev1connect.TopicServiceName, planev1connect.ClusterServiceName, planev1connect.UpgradeServiceName))
	mux.HandleFunc("/", func(w http.ResponseWriter, r *http.Request) {
		rest.WriteError(w, r, cluster.NoLeader(time.Second, "no leader: %s", why))
	})
	return mux
}
