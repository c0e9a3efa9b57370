package etcd

import (
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"path/filepath"

	"github.com/google/uuid"

	"github.com/naradctl/naradctl-plane/consensus"
	"github.com/naradctl/naradctl-plane/internal/cmdline"
	"github.com/naradctl/naradctl-plane/internal/host/atomicfile"
	"github.com/naradctl/naradctl-plane/internal/host/datadir"
)

// IdentityFile holds the controller's identity. Its presence marks a data directory as belonging to this backend.
const IdentityFile = "etcd-member"

// FirstIndex is the index that a restored state begins with.
const FirstIndex = 1

// reloadRemedy is the advice for a directory without a usable identity. It is given before etcd has been read, so the
// directory may hold the only copy of the state.
const reloadRemedy = "rename the data directory and restart; delete it only once the state has been reloaded from etcd"

// identity is the content of IdentityFile.
type identity struct {
	StoreID string `json:"store_id"`
	// Cluster and ID are empty until the controller is registered.
	Cluster string       `json:"cluster,omitempty"`
	ID      consensus.ID `json:"id,omitempty"`
	// Founds is set if the state was restored from a backup and this controller must upload it as a new cluster.
	Founds bool `json:"founds,omitempty"`
}

// metadata is this backend's record in the state machine. It names the cluster that the state belongs to.
type metadata struct {
	EtcdCluster string `json:"etcd_cluster"`
}

// Metadata returns the state machine metadata for the given cluster.
func Metadata(cluster string) []byte { return []byte(marshal(metadata{cluster})) }

// ClusterOf returns the cluster id in a state machine's metadata, or "" if it has no metadata yet.
func ClusterOf(raw []byte) (string, error) {
	if raw == nil {
		return "", nil
	}
	var m metadata
	if err := json.Unmarshal(raw, &m); err != nil || m.EtcdCluster == "" {
		return "", fmt.Errorf("%w: the state in the data directory belongs to the raft backend; migrate it with %q "+
			`and "restore --backend etcd"`, ErrForeign, cmdline.SnapshotSave.With("plane.snap"))
	}
	return m.EtcdCluster, nil
}

// dataDir is a locked data directory.
type dataDir struct {
	path string
	lock *datadir.Lock
	identity
	// checkpoint is the one on disk.
	checkpoint checkpoint
}

func openDataDir(dir, name string) (*dataDir, error) {
	if err := os.MkdirAll(dir, 0o700); err != nil {
		return nil, fmt.Errorf("create data directory: %w", err)
	}
	lock, err := datadir.Acquire(dir, datadir.Controller, name)
	if err != nil {
		return nil, err
	}
	d := &dataDir{path: dir, lock: lock}
	if err := d.load(); err != nil {
		return nil, errors.Join(err, lock.Close())
	}
	if d.checkpoint, err = loadCheckpoint(dir); err != nil {
		return nil, errors.Join(err, lock.Close())
	}
	return d, nil
}

func (d *dataDir) load() error {
	file := filepath.Join(d.path, IdentityFile)
	raw, err := os.ReadFile(file)
	if errors.Is(err, os.ErrNotExist) {
		d.StoreID = uuid.NewString()
		return d.save(d.identity)
	}
	if err != nil {
		return fmt.Errorf("read the controller identity: %w", err)
	}
	if err := json.Unmarshal(raw, &d.identity); err != nil || d.StoreID == "" {
		return fmt.Errorf("%w: %s is corrupt: %s", ErrForeign, file, reloadRemedy)
	}
	return nil
}

// save replaces the identity; it is durable on return.
func (d *dataDir) save(id identity) error {
	if err := atomicfile.ReplaceState(filepath.Join(d.path, IdentityFile), []byte(marshal(id)+"\n")); err != nil {
		return fmt.Errorf("write the controller identity: %w", err)
	}
	d.identity = id
	return nil
}
