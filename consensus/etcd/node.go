package etcd

import (
	"context"
	"errors"
	"fmt"
	"time"

	"go.uber.org/zap"

	"github.com/naradctl/naradctl-plane/consensus"
)

// startTimeout bounds how long an already registered controller waits for etcd before starting without it.
const startTimeout = 5 * time.Second

// Node is a controller that holds its data directory but has not started.
type Node struct {
	cfg Config
	log *zap.Logger
	dir *dataDir
	// now overrides the host's clock in tests.
	now func() time.Time
}

// New locks and reads the data directory, creating the directory if necessary. Close releases the lock. After a
// successful Start, Backend.Stop releases the lock instead.
func New(cfg Config, logger *zap.Logger) (*Node, error) {
	if err := cfg.Validate(); err != nil {
		return nil, fmt.Errorf("consensus configuration: %w", err)
	}
	dir, err := openDataDir(cfg.DataDir, cfg.Name)
	if err != nil {
		return nil, err
	}
	return &Node{cfg: cfg.withDefaults(), log: logger, dir: dir}, nil
}

// Restored initializes dir for the first controller of a new cluster. That controller uploads its restored state to
// etcd when it starts.
func Restored(dir, name, cluster string, id consensus.ID) (storeID string, release func() error, err error) {
	d, err := openDataDir(dir, name)
	if err != nil {
		return "", nil, err
	}
	if err := d.save(identity{StoreID: d.StoreID, Cluster: cluster, ID: id, Founds: true}); err != nil {
		return "", nil, errors.Join(err, d.lock.Close())
	}
	return d.StoreID, d.lock.Close, nil
}

// Start registers the controller, creates the cluster if the prefix is empty, and starts following the log. An already
// registered controller starts even if etcd is unreachable; a new one waits for etcd until ctx is done. ctx does not
// bound the lifetime of the Backend, and sm must outlive it.
func (n *Node) Start(ctx context.Context, sm consensus.StateMachine) (*Backend, error) {
	of, err := ClusterOf(sm.Metadata())
	if err != nil {
		return nil, err
	}
	if of != "" && of != n.dir.Cluster || of == "" && sm.AppliedIndex() > 0 {
		return nil, fmt.Errorf("%w: %s belongs to cluster %q but its state to %q: %s",
			ErrForeign, n.cfg.DataDir, n.dir.Cluster, of, reloadRemedy)
	}
	cli, err := n.dial(ctx)
	if err != nil {
		return nil, err
	}
	b := newBackend(n, cli, sm)
	if err := b.firstRegistration(ctx); err != nil {
		return nil, errors.Join(err, cli.Close())
	}
	b.metadata = Metadata(b.dir.Cluster)
	release := func() error {
		b.saveCheckpoint()
		return errors.Join(cli.Close(), b.dir.lock.Close())
	}
	b.Run(b.log, release, b.runSession, b.runView, b.runLog, b.runLead, b.runReads, b.runReports, b.runHealth,
		b.runStalls)
	return b, nil
}

// Close releases the directory of a node that does not run.
func (n *Node) Close() error { return n.dir.lock.Close() }
