package daemon

import (
	"cmp"
	"errors"
	"fmt"
	"maps"
	"net"
	"os"
	"path/filepath"
	"slices"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"
	"go.uber.org/zap"

	"github.com/naradctl/naradctl-plane/cmd/naradctl-plane/internal/router/endpoints"
	"github.com/naradctl/naradctl-plane/internal/cluster"
	"github.com/naradctl/naradctl-plane/internal/drivers"
	"github.com/naradctl/naradctl-plane/internal/drivers/builtin"
	"github.com/naradctl/naradctl-plane/internal/drivers/contract"
	"github.com/naradctl/naradctl-plane/internal/gate"
	"github.com/naradctl/naradctl-plane/internal/host/storedirs"
	"github.com/naradctl/naradctl-plane/internal/host/treeaudit"
	"github.com/naradctl/naradctl-plane/nodeagent"
	"github.com/naradctl/naradctl-plane/nodeagent/directory"
	"github.com/naradctl/naradctl-plane/nodeagent/partitionlog"
	"github.com/naradctl/naradctl-plane/nodeagent/stores"
	"github.com/naradctl/naradctl-plane/transfer/store"
)

// openStores opens the built-in log and every configured directory store whose disk is not missing.
func (n *agentNode) openStores(lease store.LeaseCheck) (*stores.Stores, error) {
	host, _, err := net.SplitHostPort(n.address)
	if err != nil {
		return nil, err
	}
	n.endpoints = endpoints.New(host, n.listeners)
	n.directories = map[string]*directory.Store{}
	if n.logs, err = n.openLogStore(lease); err != nil {
		return nil, err
	}
	others := map[string]stores.Other{}
	for _, s := range n.cfg.ParseStores() {
		dir, mayOpen := n.ledger.Dir(s.Name)
		n.openStoreDirs = append(n.openStoreDirs, dir)
		if !mayOpen {
			continue
		}
		other, err := n.openDirectoryStore(s.Name, s.Address, dir, host)
		if err != nil {
			errs := []error{fmt.Errorf("store %s: %w", s.Name, err)}
			for _, opened := range others {
				errs = append(errs, opened.Shutdown())
			}
			return nil, errors.Join(append(errs, n.logs.Shutdown())...)
		}
		others[s.Name] = other
		n.directories[s.Name] = other
	}
	n.stores = stores.New(n.logs, others, n.router.TopicByID)
	for _, s := range n.cfg.ParseStores() {
		if drivers.IsBuiltIn(s.Address) {
			n.stores.DisableBalancing(s.Name)
		}
	}
	if err := n.rememberStores(); err != nil {
		return nil, errors.Join(err, n.stores.Shutdown())
	}
	return n.stores, nil
}

func (n *agentNode) openLogStore(lease store.LeaseCheck) (*partitionlog.Store, error) {
	events := storeEvents{n}
	fs := vfs.Default
	if _, mayOpen := n.ledger.Dir(""); !mayOpen {
		fs = vfs.NewMem() // the data plane needs a store, which BeforeCopy keeps empty
	}
	return partitionlog.Open(partitionlog.Options{
		FS:            fs,
		BeforeCopy:    func() error { return n.ledger.Use("") },
		Dir:           nodeagent.PartitionsDir(n.cfg.DataDir),
		Lease:         lease,
		SegmentBytes:  cluster.Bytes(n.cfg.SegmentBytes),
		Room:          n.disk.Check,
		Clock:         func() time.Time { return n.agent.ExpiryTime() },
		RecordClock:   func() time.Time { return n.agent.RecordTime() },
		MayExpire:     func() bool { return n.agent.MayExpire() }, // no log is open before n.agent is set
		ExpireGroups:  n.cfg.ExpireGroupsAfter,
		Follows:       n.router.Follows,
		Renumbered:    events.renumbered,
		GroupsExpired: events.groupsExpired,
		ScrubRate:     cluster.Bytes(n.cfg.ScrubRate),
		Damaged:       events.damaged,
		SweepFailed:   events.sweepFailed,
		Pacer:         n.pacer,
	})
}

// openDirectoryStore opens one entry of agent.stores. Its services keep running when the agent exits.
func (n *agentNode) openDirectoryStore(name, address, dir, host string) (*directory.Store, error) {
	start, err := n.startStore(name, address, dir)
	if err != nil {
		return nil, err
	}
	// Each agent start numbers its driver calls above those of all earlier starts.
	handle, err := drivers.Open(address, drivers.Node{
		After: start << 32, Host: host, StateDir: filepath.Join(dir, "driver"),
		SaveAfter: func(after uint64) error { return n.ledger.RaiseStarts(name, after>>32) },
	})
	if err != nil {
		return nil, err
	}
	dataDir, err := filepath.Abs(n.cfg.DataDir)
	if err != nil {
		return nil, err
	}
	var storeFile *treeaudit.Options
	if handle.NumericOwners {
		storeFile = &treeaudit.Options{NumericOwners: true}
	} else if handle.File != "" {
		if storeFile, err = treeaudit.ReadOptions(handle.File); err != nil {
			return nil, err
		}
	}
	if unlogged := contract.HooksOf(handle.Driver).Extras().Unlogged; unlogged != nil {
		unlogged.SetUnloggedRule(n.emptiesUnlogged)
	}
	events := storeEvents{n}
	return directory.Open(directory.Options{
		Dir:          dir,
		Driver:       handle.Driver,
		Node:         n.id,
		Host:         host,
		Starts:       handle.StartsService,
		Stops:        handle.StopsUnit,
		Name:         n.partitionName,
		Topic:        n.router.TopicByID,
		StoreFile:    storeFile,
		Adopted:      n.adopted,
		TopicAdopted: n.topicAdopted,
		Destination:  events.destination,
		Ended:        events.serviceExited,
		BeforeCopy:   func() error { return n.ledger.Use(name) },
		BeforeFreeze: n.awaitRouters,
		Maintenance:  events.inMaintenance,
		Question:     n.startQuestion,
		AgentDir:     dataDir,
		Pacer:        n.pacer,
		Siblings:     func() []*directory.Store { return slices.Collect(maps.Values(n.directories)) },
		Log:          n.log.With(zap.String("store", name)),
	})
}

// newLedger lists the directories of the configured stores. The default parent is inside data_dir, which is private.
// The servers of a built-in driver run as other users, so a new store of theirs is in a sibling of data_dir.
func (n *agentNode) newLedger() (*storedirs.Ledger, error) {
	dataDir, err := filepath.Abs(n.cfg.DataDir)
	if err != nil {
		return nil, err
	}
	dirs := map[string][]string{"": {nodeagent.PartitionsDir(dataDir)}}
	for _, s := range n.cfg.ParseStores() {
		dirs[s.Name] = []string{filepath.Join(cmp.Or(n.cfg.StoresDir, filepath.Join(dataDir, "stores")), s.Name)}
		if n.cfg.StoresDir == "" && builtin.Is(s.Address) {
			dirs[s.Name] = append(dirs[s.Name], filepath.Join(defaultStoresParent(dataDir), s.Name))
		}
	}
	return &storedirs.Ledger{DataDir: dataDir, Configured: dirs, Former: n.formerStores, Log: n.log}, nil
}

// startStore creates a store's directory if necessary, and returns its new start counter.
func (n *agentNode) startStore(name, address, dir string) (uint64, error) {
	root := filepath.Dir(dir)
	if _, err := os.Stat(root); builtin.Is(address) && errors.Is(err, os.ErrNotExist) {
		// The umask must not lock the servers out.
		if err := errors.Join(os.MkdirAll(root, 0o711), os.Chmod(root, 0o711)); err != nil {
			return 0, err
		}
	}
	start, err := directory.Started(dir)
	if err != nil {
		return 0, err
	}
	return n.ledger.Started(name, start)
}

// defaultStoresParent returns the default parent of a built-in driver's store.
func defaultStoresParent(dataDir string) string {
	const packaged = "/var/lib/naradctl-plane"
	if dataDir == packaged+"/agent" {
		return packaged + "-stores"
	}
	return dataDir + "-stores"
}

// storeEvents is how stores call the node agent. The stores are opened while the node agent is being constructed, so
// they cannot hold a direct reference to it.
type storeEvents struct{ node *agentNode }

func (e storeEvents) damaged(p cluster.PartitionID, err error) {
	e.node.log.Error("found a damaged partition file", zap.Stringer("partition", p), zap.Error(err))
}

func (e storeEvents) renumbered(p cluster.PartitionID, missing uint64) {
	e.node.agent.Renumbered(p, missing)
}

// serviceExited drops an event from before the agent exists, because the agent's first pass examines every partition.
func (e storeEvents) serviceExited(p cluster.PartitionID, known bool) {
	if e.node.hasAgent.Load() {
		e.node.agent.Ended(p, known)
	}
}

func (e storeEvents) inMaintenance() bool { return e.node.agent.InMaintenance() }

func (e storeEvents) destination(p cluster.PartitionID, move cluster.MoveID) (string, error) {
	return e.node.agent.Destination(p, move)
}

func (e storeEvents) groupsExpired(p cluster.PartitionID, groups []string) {
	e.node.log.Info("consumer groups have expired", zap.Stringer("partition", p), zap.Int("count", len(groups)),
		zap.Strings("groups", groups[:min(len(groups), 10)]),
		zap.Duration("expire_groups_after", e.node.cfg.ExpireGroupsAfter))
}

func (e storeEvents) sweepFailed(err error) {
	e.node.log.Warn("cannot free the space of deleted partitions; will retry", zap.Error(err))
}

// setRetention applies the topic's retention to an open log.
func (n *agentNode) setRetention(p cluster.PartitionID, topic cluster.Topic) {
	if l, err := n.logs.Log(p); err == nil {
		l.SetRetention(topic.Retention)
	}
}

// adopted returns the directory that a partition was adopted in on this node.
func (n *agentNode) adopted(p cluster.PartitionID) (string, error) {
	t, ok := n.router.TopicByID(p.Topic)
	switch at := t.Adopted; {
	case !ok:
		return "", cluster.Unavailable(cluster.CauseMetadataPending, "the topic of partition %s is not known yet", p)
	case t.Imported: // the assignment names the directory of a shard, so the caller is about to create an empty one
		return "", cluster.Blocked("", "partition %s was imported, and is not created empty", p)
	case at.Path != "" && at.Node != n.id:
		return "", cluster.Errorf(cluster.ReasonBlocked,
			"the files of partition %s were adopted on node %s, and are not here", p, at.Node)
	default:
		return at.Path, nil
	}
}

// startQuestion returns the query with which a partition's systemd unit asks the cluster whether it may start. The TLS
// paths are absolute, because the query runs in another working directory.
func (n *agentNode) startQuestion(p cluster.PartitionID) gate.Question {
	q := n.agent.StartQuestion(p)
	if n.creds != nil {
		absolute := func(path string) string {
			abs, _ := filepath.Abs(path) // the gate reports a file that it cannot read
			return abs
		}
		files := n.creds.Files()
		q.Cert, q.Key, q.CA = absolute(files.Cert), absolute(files.Key), absolute(files.CA)
		q.TLSOptional = files.Optional
	}
	return q
}

func (n *agentNode) topicAdopted(p cluster.PartitionID) bool {
	t, _ := n.router.TopicByID(p.Topic)
	return t.HoldsAdoptedData()
}

func (n *agentNode) emptiesUnlogged(topic string) bool {
	t, _ := n.router.Topic(topic)
	return t.EmptyUnlogged
}

func (n *agentNode) partitionName(p cluster.PartitionID) (string, bool) {
	t, ok := n.router.TopicByID(p.Topic)
	return cluster.FormatPartition(t.Name, p.Index), ok
}
