package etcdraft

import (
	"context"
	"errors"
	"fmt"
	"net/http"

	"go.etcd.io/raft/v3/raftpb"
	"go.uber.org/zap"

	"github.com/naradctl/naradctl-plane/consensus"
	raftv1 "github.com/naradctl/naradctl-plane/proto/naradplane/raft/v1"
)

// Node is a member before and while it runs: it holds the data directory and serves peers. Serve Handler
// first, then call Start: fresh members find each other through their handlers.
type Node struct {
	cfg       Config
	log       *zap.Logger
	dir       *dataDir
	transport *transport
}

// New locks and reads the data directory, creating the directory if necessary. Close releases the lock. After a
// successful Start, Backend.Stop releases the lock instead.
func New(cfg Config, logger *zap.Logger) (*Node, error) {
	if err := cfg.Validate(); err != nil {
		return nil, fmt.Errorf("consensus configuration: %w", err)
	}
	cfg = cfg.withDefaults()
	setSegmentSize(cfg.SegmentBytes)
	dir, err := openDataDir(cfg.DataDir, cfg.Name)
	if err != nil {
		return nil, err
	}
	n := &Node{cfg: cfg, log: logger, dir: dir}
	n.transport = newTransport(cfg, dir, logger)
	return n, nil
}

// Handler serves peers under /raft/v1/. It is usable after New, but serves only this member's identity until Start has
// succeeded.
func (n *Node) Handler() http.Handler { return n.transport.handler() }

// StoreID is the identity of the data directory.
func (n *Node) StoreID() string { return n.dir.storeID }

// Initialized reports whether the directory has a log. A member that stopped while joining, before its log was created,
// must join again.
func (n *Node) Initialized() bool { return n.dir.hasLog() }

// Start bootstraps, joins or resumes the cluster, recovers the log and runs the member. A fresh initial member waits
// for the other initial members until ctx is done. Start does not wait for a leader. ctx does not bound the lifetime of
// the Backend, and sm must outlive the Backend.
func (n *Node) Start(ctx context.Context, sm consensus.StateMachine) (*Backend, error) {
	if err := errors.Join(n.dir.checkLost(), n.checkRollbackMark()); err != nil {
		return nil, err
	}
	if !n.dir.hasLog() {
		if err := n.create(ctx, sm); err != nil {
			return nil, err
		}
	}
	if err := n.dir.markLog(); err != nil {
		return nil, err
	}
	meta, wl, err := openWALLog(n.dir.walDir(), sm.AppliedIndex(), n.log)
	if err != nil {
		return nil, err
	}
	d, err := n.recover(meta, wl, sm)
	if err == nil {
		err = n.transport.checkClone(ctx, d)
	}
	if err != nil {
		return nil, errors.Join(err, wl.Close())
	}
	return startBackend(n, d), nil
}

// create makes the log of a fresh directory.
func (n *Node) create(ctx context.Context, sm consensus.StateMachine) error {
	if n.cfg.Join != nil {
		return n.createJoining(sm)
	}
	boot, err := n.findBootstrap(ctx, sm)
	if err != nil {
		return err
	}
	return n.createFirst(boot, sm)
}

// createFirst initializes an initial member from the bootstrap record. Each step is idempotent, so a start after a
// crash reaches the same state.
func (n *Node) createFirst(boot *raftv1.Bootstrap, sm consensus.StateMachine) error {
	members := membershipOf(boot)
	self, ok := members.byName(n.cfg.Name)
	if !ok || self.StoreID != n.dir.storeID {
		return n.refuseForeign(boot, "the bootstrap record")
	}
	switch sm.AppliedIndex() {
	case 0:
		entry := consensus.Entry{Index: BootstrapIndex, Metadata: members.encode()}
		if _, err := sm.Apply([]consensus.Entry{entry}); err != nil {
			return fmt.Errorf("apply the bootstrap record: %w", err)
		}
		if err := sm.Flush(); err != nil {
			return fmt.Errorf("flush the bootstrap record: %w", err)
		}
	case BootstrapIndex:
	default:
		return fmt.Errorf("%w: the state machine has applied index %d but %s holds no log; restore the log, or "+
			"empty both directories and start this controller with --join", ErrStateMismatch, sm.AppliedIndex(),
			n.dir.walDir())
	}
	return n.createLog(boot, self.ID, members.conf())
}

// createLog makes the log of a member, which begins at the bootstrap record when conf is given, else empty.
func (n *Node) createLog(boot *raftv1.Bootstrap, id consensus.ID, conf *raftpb.ConfState) error {
	if err := n.dir.saveBootstrap(boot); err != nil {
		return err
	}
	head := &raftv1.WALMetadata{
		ClusterId: boot.GetClusterId(), RaftId: uint64(id), StoreId: n.dir.storeID, Name: n.cfg.Name,
	}
	return createWALLog(n.dir.walDir(), head, conf, n.log)
}

// createJoining starts with an empty log; the leader sends a snapshot.
func (n *Node) createJoining(sm consensus.StateMachine) error {
	j := n.cfg.Join
	if j.Self.StoreID != n.dir.storeID || j.Self.Name != n.cfg.Name {
		return fmt.Errorf(
			"%w: the cluster admitted name %q and store %s, but this directory has name %q and store %s; remove "+
				"member %d and join again", ErrForeignStore, j.Self.Name, j.Self.StoreID, n.cfg.Name,
			n.dir.storeID, j.Self.ID)
	}
	if j.ClusterID == "" || j.Self.ID == 0 {
		return errors.New("join: cluster id and member id are required")
	}
	if a := sm.AppliedIndex(); a != 0 {
		return fmt.Errorf("%w: the state machine has applied index %d but the log is empty; empty it before joining",
			ErrStateMismatch, a)
	}
	return n.createLog(bootstrapOf(j.ClusterID, j.Members), j.Self.ID, nil)
}

// recover checks that directory, log and state machine belong together, and makes the driver.
func (n *Node) recover(head *raftv1.WALMetadata, log LogStore, sm consensus.StateMachine) (*Driver, error) {
	if head.GetStoreId() == n.dir.storeID && head.GetName() != n.cfg.Name {
		return nil,
			&misnamedError{fmt.Sprintf(
				"%s is the data directory of controller %q, and this one is called %q: a controller keeps its name, "+
					"even if its host is renamed; start it with --name %s", n.cfg.DataDir, head.GetName(), n.cfg.Name,
				head.GetName())}
	}
	if head.GetStoreId() != n.dir.storeID || head.GetName() != n.cfg.Name {
		return nil, fmt.Errorf("%w: the log in %s was written by %q with store id %s, this is %q with store id %s; "+
			"point data_dir to the right directory, or restore the file %s", ErrForeignStore, n.dir.walDir(),
			head.GetName(), head.GetStoreId(), n.cfg.Name, n.dir.storeID, n.dir.path(storeIDFile))
	}
	id := consensus.ID(head.GetRaftId())
	d, err := NewDriver(DriverConfig{
		ID: id, Log: log, StateMachine: sm, ClusterID: head.GetClusterId(), Incoming: n.transport.spool,
		ElectionTicks: n.cfg.ElectionTicks, HeartbeatTicks: n.cfg.HeartbeatTicks,
		MaxMessageBytes: n.cfg.MaxMessageBytes, MaxInflightMessages: n.cfg.MaxInflightMessages,
		Logger: n.log,
	})
	if err != nil {
		return nil, err
	}
	members := d.members.Load()
	m, ok := members.members[id]
	switch {
	case members.clusterID != head.GetClusterId():
		return nil, fmt.Errorf("%w: the log belongs to cluster %s, but the state to cluster %s",
			ErrForeignStore, head.GetClusterId(), members.clusterID)
	case members.removed[id]:
		return nil, removedError(n.cfg.Name, id)
	case ok && m.StoreID != n.dir.storeID:
		return nil, fmt.Errorf("%w: member %d is known with store id %s, this directory is %s",
			ErrForeignStore, id, m.StoreID, n.dir.storeID)
	}
	return d, nil
}

// Close releases the directory of a node that does not run.
func (n *Node) Close() error {
	n.transport.close()
	return n.dir.lock.Close()
}

func removedError(name string, id consensus.ID) error {
	return fmt.Errorf("%w: member %d (%s) was removed from the cluster and its id cannot be reused; to use this host "+
		"again, empty the data directory and start the controller with --join", consensus.ErrRemoved, id, name)
}
