package daemon

import (
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/google/uuid"
	"go.uber.org/zap"

	"github.com/naradctl/naradctl-plane/consensus"
	"github.com/naradctl/naradctl-plane/consensus/etcd"
	"github.com/naradctl/naradctl-plane/consensus/etcdraft"
	"github.com/naradctl/naradctl-plane/fsm"
	"github.com/naradctl/naradctl-plane/internal/cluster"
	"github.com/naradctl/naradctl-plane/internal/host/atomicfile"
	"github.com/naradctl/naradctl-plane/internal/host/datadir"
)

// restoringDir holds the state during a restore. A controller refuses to start while it exists.
const restoringDir = "state.restoring"

// restoredMark names the file that marks a state directory as restored. A controller with this file starts as the first
// member of the new cluster, even if the configuration still says to join the lost controllers.
const restoredMark = "RESTORED"

func isRestored(dir string) bool {
	_, err := os.Stat(filepath.Join(dir, "state", restoredMark))
	return err == nil
}

// Restore creates a controller's data directory from a backup. After a crash the restore must be run again.
// backend must be one of Backends.
func Restore(file, dir, name, advertise, backend, operator string, after cluster.Revision) (
	h fsm.BackupHeader, id cluster.ClusterID, restored cluster.Restored, err error,
) {
	f, err := os.Open(file)
	if err != nil {
		return h, "", restored, err
	}
	defer f.Close()
	// Verify first, so that a corrupt backup leaves nothing behind.
	raftID, err := fsm.NextRaftID(f)
	if err != nil {
		return h, "", restored, fmt.Errorf("%s: %w", file, err)
	}
	if err := emptyForRestore(dir); err != nil {
		return h, "", restored, err
	}
	id = cluster.ClusterID(strings.ReplaceAll(uuid.NewString(), "-", ""))
	first, err := backends[backend].first(dir, string(id), consensus.Member{
		ID: consensus.ID(raftID), Name: name, Address: advertise, Role: consensus.Voter,
	})
	if err != nil {
		return h, "", restored, startError("a restore", dir, err)
	}
	defer func() { err = errors.Join(err, first.close()) }()
	// The directory is locked, so any existing files belong to an interrupted restore.
	building := filepath.Join(dir, restoringDir)
	if err := os.RemoveAll(building); err != nil {
		return h, "", restored, fmt.Errorf("clean up an interrupted restore: %w", err)
	}
	m, err := fsm.Open(building, fsm.Options{})
	if err != nil {
		return h, "", restored, err
	}
	_, err = f.Seek(0, io.SeekStart)
	if err == nil {
		h, restored, err = m.Import(f, fsm.Rebirth{
			Metadata: first.metadata, FirstIndex: first.index, Now: time.Now(), After: after,
			Actor: cluster.Actor{Kind: cluster.ActorOperator, Name: operator},
			Controller: cluster.Controller{
				Name: cluster.ControllerName(name), RaftID: raftID, Address: advertise,
				StoreID: cluster.StoreID(first.storeID),
			},
		})
	}
	if err = errors.Join(err, m.Close()); err != nil {
		return h, "", restored, err
	}
	if err := atomicfile.ReplaceState(filepath.Join(building, restoredMark), nil); err != nil {
		return h, "", restored, err
	}
	// This rename commits the restore.
	if err := os.Rename(building, filepath.Join(dir, "state")); err != nil {
		return h, "", restored, fmt.Errorf("install the restored state: %w", err)
	}
	return h, id, restored, atomicfile.SyncDir(dir)
}

// firstMember is the backend's bootstrap state for a restored controller. The directory stays locked until
// close.
type firstMember struct {
	storeID  string
	metadata []byte
	index    uint64
	close    func() error
}

func firstOfEtcd(dir, id string, self consensus.Member) (firstMember, error) {
	storeID, release, err := etcd.Restored(dir, self.Name, id, self.ID)
	return firstMember{storeID, etcd.Metadata(id), etcd.FirstIndex, release}, err
}

func firstOfRaft(dir, id string, self consensus.Member) (firstMember, error) {
	node, err := etcdraft.New(etcdraft.Config{
		Name: self.Name, AdvertiseAddress: self.Address, DataDir: dir, InitialMembers: []etcdraft.Peer{
			{Name: self.Name, Address: self.Address},
		},
	}, zap.NewNop())
	if err != nil {
		return firstMember{}, err
	}
	self.StoreID = node.StoreID()
	return firstMember{self.StoreID, etcdraft.BootstrapMetadata(id, []consensus.Member{self}), etcdraft.BootstrapIndex,
		node.Close}, nil
}

// emptyForRestore rejects a directory that contains anything except the files of an interrupted restore.
func emptyForRestore(dir string) error {
	entries, err := os.ReadDir(dir)
	if err != nil && !errors.Is(err, os.ErrNotExist) {
		return err
	}
	left := []string{datadir.LockFile, "lost+found"} // acquiring the lock detects a running daemon
	if slices.ContainsFunc(entries, func(e os.DirEntry) bool { return e.Name() == restoringDir }) {
		left = append(left, restoringDir)
		for _, kind := range backends {
			left = append(left, kind.identity)
		}
	}
	for _, f := range entries {
		if slices.Contains(left, f.Name()) {
			continue
		}
		what := "it holds " + f.Name()
		if owner := datadir.Owner(dir); owner != "" {
			what = "it is the data directory of " + owner
		}
		return cluster.Blocked(dir+" is not empty",
			"%s is not empty (%s): a restore creates a new controller; choose another directory, or rename this one",
			dir, what)
	}
	return nil
}
