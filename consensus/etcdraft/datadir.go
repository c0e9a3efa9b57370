package etcdraft

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"sync"

	"github.com/google/uuid"
	"google.golang.org/protobuf/proto"

	"github.com/naradctl/naradctl-plane/internal/host/atomicfile"
	"github.com/naradctl/naradctl-plane/internal/host/datadir"
	raftv1 "github.com/naradctl/naradctl-plane/proto/naradplane/raft/v1"
)

const (
	storeIDFile   = "store-id"
	bootstrapFile = "bootstrap"
	walFolder     = "wal"
	spoolFile     = "incoming-snapshot"
	// logMarkFile records that a log was created, which distinguishes a lost log from a first start.
	logMarkFile = "log-created"
)

// dataDir is a locked data directory.
type dataDir struct {
	dir     string
	storeID string
	lock    *datadir.Lock

	mu struct {
		sync.Mutex
		boot *raftv1.Bootstrap
	}
}

// openDataDir locks the directory, creating it and its store ID if necessary.
func openDataDir(dir, name string) (*dataDir, error) {
	if err := os.MkdirAll(dir, 0o700); err != nil {
		return nil, fmt.Errorf("create data directory: %w", err)
	}
	if err := atomicfile.SyncDir(filepath.Dir(filepath.Clean(dir))); err != nil {
		return nil, fmt.Errorf("create data directory: %w", err)
	}
	lock, err := datadir.Acquire(dir, datadir.Controller, name)
	if err != nil {
		return nil, err
	}
	d := &dataDir{dir: dir, lock: lock}
	if err := d.load(); err != nil {
		return nil, errors.Join(err, lock.Close())
	}
	return d, nil
}

func (d *dataDir) load() error {
	// The previous process may have crashed between a rename and the directory sync.
	if err := atomicfile.SyncDir(d.dir); err != nil {
		return fmt.Errorf("sync the data directory: %w", err)
	}
	if err := d.loadStoreID(); err != nil {
		return err
	}
	// Remove the leftovers of interrupted operations, which will be redone.
	for _, name := range []string{walFolder + newSuffix, walFolder + newSuffix + ".tmp", spoolFile} {
		if err := os.RemoveAll(d.path(name)); err != nil {
			return fmt.Errorf("remove a left-over file: %w", err)
		}
	}
	raw, err := os.ReadFile(d.path(bootstrapFile))
	if errors.Is(err, os.ErrNotExist) {
		return nil
	}
	if err != nil {
		return fmt.Errorf("read the bootstrap record: %w", err)
	}
	boot := &raftv1.Bootstrap{}
	if err := proto.Unmarshal(raw, boot); err != nil {
		return &DamageError{File: d.path(bootstrapFile), Reason: "cannot decode it: " + err.Error()}
	}
	d.mu.boot = boot
	return nil
}

func (d *dataDir) loadStoreID() error {
	raw, err := os.ReadFile(d.path(storeIDFile))
	switch {
	case err == nil:
		id, err := uuid.Parse(strings.TrimSpace(string(raw)))
		if err != nil {
			return &DamageError{File: d.path(storeIDFile), Reason: "it holds no UUID"}
		}
		d.storeID = id.String()
		return nil
	case !errors.Is(err, os.ErrNotExist):
		return fmt.Errorf("read the store id: %w", err)
	case d.hasLog():
		return fmt.Errorf(
			"%w: %s holds a log but no file %s; restore that file, or remove this controller from the cluster, "+
				"empty the directory and start it with --join", ErrForeignStore, d.dir, storeIDFile)
	}
	id, err := uuid.NewRandom()
	if err != nil {
		return fmt.Errorf("generate a store id: %w", err)
	}
	if err := atomicfile.ReplaceState(d.path(storeIDFile), []byte(id.String()+"\n")); err != nil {
		return fmt.Errorf("write the store id: %w", err)
	}
	d.storeID = id.String()
	return nil
}

func (d *dataDir) path(name string) string { return filepath.Join(d.dir, name) }
func (d *dataDir) walDir() string          { return d.path(walFolder) }

func (d *dataDir) hasLog() bool {
	_, err := os.Stat(d.walDir())
	return err == nil
}

// markLog records that the log exists. Call it after creating the log and before using it.
func (d *dataDir) markLog() error {
	if _, err := os.Stat(d.path(logMarkFile)); err == nil {
		return nil
	}
	if err := atomicfile.ReplaceState(d.path(logMarkFile), []byte(d.storeID+"\n")); err != nil {
		return fmt.Errorf("mark the log as created: %w", err)
	}
	return nil
}

// checkLost refuses a directory that has lost its log. Starting with an empty log under the same store ID would forget
// votes and acknowledged entries.
func (d *dataDir) checkLost() error {
	if _, err := os.Stat(d.path(logMarkFile)); err != nil || d.hasLog() {
		return nil
	}
	return fmt.Errorf("%w: the log %s is gone; restore it, or remove this controller from the cluster, "+
		"empty %s and start it with --join",
		ErrForeignStore, d.walDir(), d.dir)
}

// bootstrap returns the record that this member started from, or nil.
func (d *dataDir) bootstrap() *raftv1.Bootstrap {
	d.mu.Lock()
	defer d.mu.Unlock()
	return d.mu.boot
}

func (d *dataDir) saveBootstrap(boot *raftv1.Bootstrap) error {
	raw, err := proto.Marshal(boot)
	if err != nil {
		return fmt.Errorf("encode the bootstrap record: %w", err)
	}
	if err := atomicfile.ReplaceState(d.path(bootstrapFile), raw); err != nil {
		return fmt.Errorf("write the bootstrap record: %w", err)
	}
	d.mu.Lock()
	defer d.mu.Unlock()
	d.mu.boot = boot
	return nil
}
