package main

import (
	"context"
	"errors"
	"fmt"
	"net"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"time"

	"connectrpc.com/connect/v2"
	"github.com/cockroachdb/pebble/v2/vfs"
	"go.opentelemetry.io/otel/metric"
	"go.uber.org/zap"
	"go.yaml.in/yaml/v3"

	"github.com/naradctl/naradctl-plane/internal/cluster"
	"github.com/naradctl/naradctl-plane/internal/config"
	"github.com/naradctl/naradctl-plane/internal/host/diskspace"
	"github.com/naradctl/naradctl-plane/internal/rpc/access"
	"github.com/naradctl/naradctl-plane/internal/rpc/dial"
	"github.com/naradctl/naradctl-plane/internal/rpc/rest"
	"github.com/naradctl/naradctl-plane/internal/rpc/wire"
	"github.com/naradctl/naradctl-plane/nodeagent"
	"github.com/naradctl/naradctl-plane/nodeagent/dataplane"
	"github.com/naradctl/naradctl-plane/nodeagent/directory"
	"github.com/naradctl/naradctl-plane/nodeagent/partitionlog"
	"github.com/naradctl/naradctl-plane/nodeagent/stores"
	"github.com/naradctl/naradctl-plane/proto/naradnode/v1/nodev1connect"
	planev1 "github.com/naradctl/naradctl-plane/proto/naradplane/v1"
	"github.com/naradctl/naradctl-plane/transfer/store"
)

// agentNode is a wired agent: its life, its data plane, and the partitions' store below both.
type agentNode struct {
	id      cluster.NodeID
	log     *zap.Logger
	ln      net.Listener
	address string
	creds   *credentials // nil for plain HTTP
	agent   *nodeagent.Agent
	logs    *partitionlog.Store
	stores  *stores.Stores // logs and what is beside them
	plane   *dataplane.Service
	router  *dataplane.Router
	meter   metric.Meter // nil for none
	room    *diskspace.Guard
	// abandon ends what waits for room on the disk.
	abandon context.CancelFunc
}

// openAgent opens the data directory and wires the parts. Nothing is served or dialled yet. Ownership of
// ln passes to the agentNode when it succeeds.
func openAgent(c config.Agent, ln net.Listener, creds *credentials, log *zap.Logger) (*agentNode, error) {
	n := &agentNode{id: cluster.NodeID(c.NodeID), log: log, ln: ln, creds: creds, address: advertised(c.AdvertiseAddress(), ln), router: dataplane.NewRouter(), room: diskspace.New(c.DataDir, log)}
	life, abandon := context.WithCancel(context.Background())
	n.abandon = abandon
	cfg := nodeagent.DefaultConfig()
	cfg.NodeID = cluster.NodeID(c.NodeID)
	cfg.DataDir = c.DataDir
	cfg.Listen = ln.Addr().String()
	cfg.Advertise = n.address
	cfg.Controllers, cfg.FollowControllers = c.Controllers, c.FollowControllers
	cfg.Zone = c.Zone
	cfg.CapacityWeight = uint32(c.CapacityWeight)
	cfg.Voter = cluster.ControllerName(c.Voter)
	cfg.HeartbeatInterval = c.HeartbeatInterval

	var err error
	n.agent, err = nodeagent.New(cfg, nodeagent.Deps{
		Log:  log,
		TLS:  creds.client(),
		FS:   n.room.FS(life, vfs.Default),
		Room: n.room.Check,
		OpenStore: func(lease store.LeaseCheck) (*stores.Stores, error) {
			n.logs, err = partitionlog.Open(partitionlog.Options{
				Dir: nodeagent.PartitionsDir(c.DataDir), Lease: lease, SegmentBytes: cluster.Bytes(c.SegmentBytes), Room: n.room.Check,
				Renumbered:   func(p cluster.PartitionID, missing uint64) { n.agent.Renumbered(p, missing) },
				ExpireGroups: c.ExpireGroupsAfter, Follows: n.router.Follows,
				GroupsExpired: func(p cluster.PartitionID, groups []string) {
					log.Info("consumer groups have expired", zap.Stringer("partition", p), zap.Int("count", len(groups)),
						zap.Strings("groups", groups[:min(len(groups), 10)]), zap.Duration("expire_groups_after", c.ExpireGroupsAfter))
				},
				SweepFailed: func(err error) { log.Warn("space of removed partitions is not freed yet", zap.Error(err)) },
			})
			if err != nil {
				return nil, err
			}
			if n.stores, err = n.openStores(c); err != nil {
				return nil, errors.Join(err, n.logs.Shutdown())
			}
			return n.stores, nil
		},
		OnOpened: n.setRetention,
	})
	if err != nil {
		abandon()
		return nil, err
	}
	if err := n.openPlane(c); err != nil {
		abandon()
		return nil, errors.Join(err, n.agent.Close())
	}
	return n, nil
}

func (n *agentNode) openPlane(c config.Agent) error {
	cfg := dataplane.DefaultConfig()
	cfg.IngressMaxBytes = cluster.Bytes(c.IngressBytes)
	cfg.DiskReserve = cluster.Bytes(c.MinDiskFree)
	cfg.RerouteAfter = c.RerouteAfter
	deps := dataplane.Deps{
		DB:             n.agent.Pebble(),
		Prefix:         []byte(nodeagent.IngressPrefix),
		Logs:           dataplane.StoreLogs(n.logs, n.agent.Want),
		Router:         n.router,
		Self:           cluster.NodeID(c.NodeID),
		LeaseTTL:       n.agent.LeaseTTL,
		AcceptsProduce: n.agent.AcceptsProduce,
		Allow:          access.Topic,
		DiskFree:       func() (cluster.Bytes, error) { return n.room.Space().Free, nil },
		Room:           n.room.Check,
		Logger:         n.log,
		Scheme:         n.creds.scheme(),
		HTTPClient:     &http.Client{Transport: dial.HTTP1(n.creds.client(), 2*time.Second, cfg.AppendsPerOwner)},
		WaitingClient:  &http.Client{Transport: dial.HTTP2(n.creds.client(), 2*time.Second)},
	}
	var err error
	if n.plane, err = dataplane.New(cfg, deps); err != nil {
		return fmt.Errorf("open the ingress queue: %w", err)
	}
	n.agent.Attach(nodeagent.Plane{
		Routes:   n.router,
		Ingress:  n.plane,
		Producer: n.plane,
		LostPeers: func() map[string]string {
			lost := map[string]string{}
			for _, p := range n.plane.LostPeers() {
				lost[p.Address] = withoutAddress(p.Err).Error()
			}
			return lost
		},
		Following: n.following,
	})
	return nil
}

// following is what heartbeats say of the partitions that take the records of others.
func (n *agentNode) following() []*planev1.FollowReport {
	var out []*planev1.FollowReport
	for _, f := range n.plane.Following() {
		r := &planev1.FollowReport{
			TopicId: uint64(f.Topic), Partitions: uint32(f.Partitions), Behind: f.Behind, Missed: f.Missed, Ahead: f.Ahead, Stalled: uint32(f.Stalled),
		}
		if f.Problem != nil {
			r.Problem = f.Problem.Error()
		}
		out = append(out, r)
	}
	return out
}

// setRetention gives an opened log what its topic asks for.
func (n *agentNode) setRetention(p cluster.PartitionID, topic cluster.Topic) {
	if topic.Retention <= 0 {
		return
	}
	if l, err := n.logs.Log(p); err == nil {
		l.SetRetention(topic.Retention)
	}
}

// handler mounts everything on the agent's one listener.
func (n *agentNode) handler(metrics http.Handler) (http.Handler, error) {
	mux := http.NewServeMux()
	measured, err := agentCalls.Server(n.meter)
	if err != nil {
		return nil, err
	}
	server := connect.NewServer(measured, wire.Errors)
	n.plane.Register(server)
	n.stores.Register(server)
	n.agent.Handlers(mux, server)
	guard := &access.Guard{Access: n.agent.Access, Controllers: n.agent.Controllers, Nodes: n.router.Addresses, Node: n.router.Address}
	known := access.Routes()
	services, err := rest.NewHandler(rest.Options{
		Server: server, MaxBytes: maxRequestBytes, Ready: n.agent.Ready, REST: []string{nodev1connect.DataServiceName, nodev1connect.GroupServiceName, nodev1connect.FollowServiceName}, Records: true,
		Admit: func(r *http.Request) (context.Context, error) { return guard.Admit(known, r) },
	})
	if err != nil {
		return nil, err
	}
	mux.Handle("/", services)
	mountHealth(mux, n.id, n.agent.Ready)
	mountCommon(mux, metrics)
	n.creds.takeTokens(guard.Tokens)
	return guard.Wrap(known, http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if list := r.Header.Get(controllersHeader); list != "" && r.URL.Path == "/healthz" {
			n.agent.ControllersAt(strings.Split(list, ","))
		}
		mux.ServeHTTP(w, r)
	})), nil
}

// run serves until ctx ends or the cluster refuses the node, then releases everything. started is called
// when the listener serves.
func (n *agentNode) run(ctx context.Context, metrics http.Handler, started func()) error {
	handler, err := n.handler(metrics)
	if err != nil {
		return errors.Join(err, n.ln.Close(), n.agent.Close())
	}
	web := serveHTTP(n.ln, handler, n.creds, n.log)
	started()
	life, end := context.WithCancel(ctx)
	defer end()
	var wg sync.WaitGroup
	failed := make(chan error, 2)
	wg.Go(func() { n.plane.Run(life) })
	wg.Go(func() { n.room.Watch(life, func() {}) })
	wg.Go(func() {
		if err := n.agent.Run(life); err != nil {
			failed <- err
		}
		end()
	})
	select {
	case <-life.Done():
	case err := <-web.failed:
		if err != nil {
			failed <- err
		}
	}
	// Requests end first, while what they use still runs; then the loops; then the files.
	web.stop(context.WithoutCancel(ctx))
	end()
	wg.Wait()
	close(failed)
	var errs []error
	for err := range failed {
		errs = append(errs, err)
	}
	if n.room.CheckStart() != nil {
		n.abandon()
	}
	defer n.abandon()
	return errors.Join(append(errs, n.agent.Close())...)
}

// runAgent is the agent daemon.
func runAgent(ctx context.Context, d *daemonEnv, c config.Config) error {
	ln, creds, end, err := d.receive(ctx, "agent", "naradnode", c.TLS, c.Agent.Listen, c.Agent.AdvertiseAddress(), c.Agent.DataDir)
	if err != nil {
		return err
	}
	defer end()
	n, err := openAgent(c.Agent, ln, creds, d.Log)
	if err != nil {
		return errors.Join(startRefused("agent", c.Agent.DataDir, err), ln.Close())
	}
	if err := n.observe(d.Meters.Meter("naradnode")); err != nil {
		return errors.Join(err, n.agent.Close(), ln.Close())
	}
	var notify *notifier
	err = n.run(ctx, d.Metrics, func() {
		d.announce("agent %s listening on %s, advertised as %s", c.Agent.NodeID, ln.Addr(), n.address)
		d.Log.Info("agent started", zap.String("node", c.Agent.NodeID), zap.String("listen", ln.Addr().String()),
			zap.String("advertise", n.address), zap.String("data_dir", c.Agent.DataDir), zap.Strings("controllers", c.Agent.Controllers))
		notify = notifyReady(d.Log, "serving on "+n.address, selfCheck(ln, n.address, creds))
		context.AfterFunc(ctx, notify.stopping)
	})
	if errors.Is(err, nodeagent.ErrRemoved) {
		// The end that a decommission leads to.
		but := ""
		if dirs := n.stores.Released(); len(dirs) > 0 {
			but = fmt.Sprintf("; keep %s: services that were released have their files there", strings.Join(dirs, ", "))
		}
		d.announce("agent %s was decommissioned: it holds nothing that is needed; the data directory %s may be deleted%s", c.Agent.NodeID, c.Agent.DataDir, but)
		return nil
	}
	return err
}

// openStores returns the log's store with those beside it that the configuration names. Their services go on when the agent ends.
func (n *agentNode) openStores(c config.Agent) (_ *stores.Stores, err error) {
	others := map[string]stores.Other{}
	defer func() {
		for _, o := range others {
			if err != nil {
				err = errors.Join(err, o.Shutdown())
			}
		}
	}()
	root := c.StoresDir
	if root == "" {
		if root, err = filepath.Abs(filepath.Join(c.DataDir, "stores")); err != nil {
			return nil, err
		}
	}
	for _, s := range c.ParseStores() {
		dir := filepath.Join(root, s.Name)
		start, err := directory.Started(dir)
		if err != nil {
			return nil, fmt.Errorf("store %s: %w", s.Name, err)
		}
		// Each start has numbers of its own, above those of the starts before it.
		d, _, err := storeDriver(s.Address, start<<32)
		if err != nil {
			return nil, fmt.Errorf("store %s: %w", s.Name, err)
		}
		if others[s.Name], err = directory.Open(directory.Options{
			Dir: dir, Driver: d, Name: n.partitionName, Adopted: n.adopted, Starts: strings.HasPrefix(s.Address, "exec:"), Stops: stops(s.Address),
			Ended: func(p cluster.PartitionID, known bool) { n.agent.Ended(p, known) }, Maintenance: func() bool { return n.agent.InMaintenance() },
			Log: n.log.With(zap.String("store", s.Name)),
		}); err != nil {
			delete(others, s.Name)
			return nil, fmt.Errorf("store %s: %w", s.Name, err)
		}
	}
	return stores.New(n.logs, others, n.router.TopicByID), nil
}

// adopted returns the directory that a partition was adopted in on this node.
func (n *agentNode) adopted(p cluster.PartitionID) (string, error) {
	t, ok := n.router.TopicByID(p.Topic)
	switch at := t.Adopted; {
	case !ok:
		return "", cluster.Errorf(cluster.ReasonNoLeader, "the topic of partition %s is not known yet", p)
	case at.Path != "" && at.Node != n.id:
		return "", cluster.Errorf(cluster.ReasonBlocked, "the files of partition %s were adopted on node %s, and are not here", p, at.Node)
	default:
		return at.Path, nil
	}
}

func (n *agentNode) partitionName(p cluster.PartitionID) (string, bool) {
	t, ok := n.router.TopicByID(p.Topic)
	return cluster.FormatPartition(t.Name, p.Index), ok
}

// stops returns what says whether the stop command at a driver's address names a unit of systemd; nil where there is none.
func stops(address string) func(partition, unit string) bool {
	file, ok := strings.CutPrefix(address, "exec:")
	if !ok {
		return nil
	}
	return func(partition, unit string) bool {
		var commands struct{ Stop string }
		text, err := os.ReadFile(file)
		if err != nil || yaml.Unmarshal(text, &commands) != nil {
			return true // the driver says so
		}
		topic, index, _ := strings.Cut(partition, "/")
		words := strings.Fields(strings.NewReplacer("{topic}", topic, "{index}", index).Replace(commands.Stop))
		return slices.Contains(words, unit) || slices.Contains(words, strings.TrimSuffix(unit, ".service"))
	}
}
