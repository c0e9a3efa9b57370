package daemon

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/naradctl/naradctl-plane/consensus"
	"github.com/naradctl/naradctl-plane/consensus/etcd"
	"github.com/naradctl/naradctl-plane/consensus/etcdraft"
	"github.com/naradctl/naradctl-plane/internal/cluster"
	"github.com/naradctl/naradctl-plane/internal/cmdline"
	"github.com/naradctl/naradctl-plane/internal/config"
	"github.com/naradctl/naradctl-plane/internal/host/textfile"
	"github.com/naradctl/naradctl-plane/internal/rpc/dial"
	"github.com/naradctl/naradctl-plane/internal/rpc/mtls"
	planev1 "github.com/naradctl/naradctl-plane/proto/naradplane/v1"
)

// runningBackend is a started consensus backend.
type runningBackend interface {
	consensus.Backend
	ClusterID() string
}

// openedBackend is a consensus backend that holds the data directory but has not started.
type openedBackend struct {
	start func(ctx context.Context, sm consensus.StateMachine) (runningBackend, error)
	close func() error
	// peers serves the other controllers. It is nil if the backend has no peer protocol.
	peers http.Handler
	// awaits describes what start blocks on, for the readiness check.
	awaits string
}

// backendKind describes how to recognize, open and restore one kind of consensus backend.
type backendKind struct {
	// identity is the first file that the backend writes to a data directory. marker is the entry that commits the
	// directory to this backend.
	identity, marker string
	// open locks the data directory.
	open func(*controllerNode, context.Context) (openedBackend, error)
	// first prepares an empty data directory for the first member of a restored cluster.
	first func(dir, clusterID string, self consensus.Member) (firstMember, error)
	// clusterOf returns the cluster's ID from the state's metadata. It fails if another backend wrote the metadata.
	clusterOf func(metadata []byte) (string, error)
	// replay applies a stopped controller's log to its state. It is nil if the log is not on the controller's disk.
	replay func(dir string, sm consensus.StateMachine) (term uint64, err error)
}

// backends registers the consensus backends by their values of controller.backend. CONTRIBUTING.md has a checklist.
var backends = map[string]backendKind{
	config.BackendRaft: {
		identity: "store-id", marker: "wal", open: (*controllerNode).openRaft, first: firstOfRaft,
		clusterOf: etcdraft.ClusterOf, replay: etcdraft.Replay,
	},
	config.BackendEtcd: {
		identity: etcd.IdentityFile, marker: etcd.IdentityFile, open: (*controllerNode).openEtcd, first: firstOfEtcd,
		clusterOf: etcd.ClusterOf,
	},
}

// Backends returns the names of the consensus backends, sorted.
func Backends() []string { return slices.Sorted(maps.Keys(backends)) }

// openBackend opens the configured backend.
func (n *controllerNode) openBackend(ctx context.Context) (openedBackend, error) {
	if err := checkBackend(n.cfg.DataDir, n.cfg.Backend); err != nil {
		return openedBackend{}, err
	}
	return backends[n.cfg.Backend].open(n, ctx)
}

// backendAt returns the backend that has used a data directory, or "".
func backendAt(dir string) string {
	for _, name := range Backends() {
		if _, err := os.Stat(filepath.Join(dir, backends[name].marker)); err == nil {
			return name
		}
	}
	return ""
}

// checkBackend refuses the data directory of a controller with another backend.
func checkBackend(dir, backend string) error {
	is := backendAt(dir)
	if is == "" || is == backend {
		return nil
	}
	return permanent(cluster.Errorf(cluster.ReasonBlocked,
		"%s is the data directory of a controller with backend %s: set controller.backend to %s; to change the "+
			"backend, run %q, and restore that backup with --backend into an empty directory", dir, is, is,
		cmdline.SnapshotSave.With("plane.snap")))
}

func (n *controllerNode) openRaft(ctx context.Context) (openedBackend, error) {
	c, cfg := n.cfg, n.consensusConfig()
	node, err := etcdraft.New(cfg, n.log)
	if err != nil {
		return openedBackend{}, err
	}
	if len(c.Join) > 0 && !node.Initialized() && !isRestored(c.DataDir) {
		if cfg.Join, err = n.askToJoin(ctx, node.StoreID()); err != nil {
			return openedBackend{}, errors.Join(err, node.Close())
		}
		// Reopen with the join information; the first open only created the store ID.
		if err := node.Close(); err != nil {
			return openedBackend{}, err
		}
		if node, err = etcdraft.New(cfg, n.log); err != nil {
			return openedBackend{}, err
		}
	}
	return openedBackend{
		start: func(ctx context.Context, sm consensus.StateMachine) (runningBackend, error) {
			return started(node.Start(ctx, sm))
		},
		close: node.Close, peers: node.Handler(), awaits: "waiting for all initial controllers",
	}, nil
}

func (n *controllerNode) openEtcd(context.Context) (openedBackend, error) {
	e := n.cfg.Etcd
	cfg := etcd.Config{
		Name: n.cfg.Name, AdvertiseAddress: n.address, DataDir: n.cfg.DataDir, Endpoints: e.Endpoints, Prefix: e.Prefix,
		User: e.User, LeaseTTL: 3 * n.cfg.Tick * time.Duration(n.cfg.ElectionTicks),
	}
	var err error
	if cfg.TLS, err = mtls.EtcdClient(e); err != nil {
		return openedBackend{}, badConfig(err)
	}
	if e.PasswordFile != "" {
		if cfg.Password, err = textfile.ReadLine(e.PasswordFile); err != nil {
			return openedBackend{}, badConfig(fmt.Errorf("controller.etcd.password_file: %w", err))
		}
	}
	node, err := etcd.New(cfg, n.log)
	if err != nil {
		return openedBackend{}, err
	}
	return openedBackend{
		start: func(ctx context.Context, sm consensus.StateMachine) (runningBackend, error) {
			return started(node.Start(ctx, sm))
		},
		close: node.Close, awaits: "waiting for etcd at " + strings.Join(e.Endpoints, ", "),
	}, nil
}

// started converts a backend's start result to the interface, without wrapping a nil pointer in a non-nil interface.
func started[B runningBackend](b B, err error) (runningBackend, error) {
	if err != nil {
		return nil, err
	}
	return b, nil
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
		Scheme:           n.creds.Scheme(),
		Seeds:            c.Join,
		Locate:           n.recorded,
		RoundTripper:     dial.HTTP1(n.creds.Client(), c.Tick*time.Duration(c.ElectionTicks), 4),
	}
	for _, p := range c.ParsePeers() {
		cfg.InitialMembers = append(cfg.InitialMembers, etcdraft.Peer{Name: string(p.Name), Address: p.Address})
	}
	if len(cfg.InitialMembers) == 0 && len(c.Join) == 0 {
		cfg.InitialMembers = []etcdraft.Peer{{Name: c.Name, Address: n.address}}
	}
	return cfg
}

// askToJoin asks an existing cluster to admit this controller as a learner. The request is idempotent for the
// same name and store ID.
func (n *controllerNode) askToJoin(ctx context.Context, storeID string) (*etcdraft.JoinInfo, error) {
	c := n.cfg
	req := &planev1.AddControllerRequest{Name: c.Name, Address: n.address, StoreId: storeID}
	m, err := n.join(ctx, c.Join, n.creds, req)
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
		ID: consensus.ID(c.GetRaftId()), Name: c.GetName(), Address: c.GetAddress(),
		StoreID: c.GetStoreId(), Role: role,
	}
}
