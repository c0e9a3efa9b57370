package daemon

import (
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"time"

	"github.com/naradctl/naradctl-plane/consensus/etcd"
	"github.com/naradctl/naradctl-plane/consensus/etcdraft"
	"github.com/naradctl/naradctl-plane/fsm"
	"github.com/naradctl/naradctl-plane/internal/buildinfo"
	"github.com/naradctl/naradctl-plane/internal/cluster"
	"github.com/naradctl/naradctl-plane/internal/host/datadir"
)

// ExportBackup writes a backup of a stopped controller's state. After a crash, that state may lack the last changes.
func ExportBackup(dir string, w io.Writer) (err error) {
	state := filepath.Join(dir, "state")
	if _, err := os.Stat(state); errors.Is(err, fs.ErrNotExist) {
		return badConfig(fmt.Errorf("%s is not the data directory of a controller", dir))
	}
	lock, err := datadir.Acquire(dir, datadir.Controller, "(offline backup)")
	if errors.Is(err, datadir.ErrInUse) {
		return permanent(fmt.Errorf("%s is in use: stop the controller, or omit --data-dir to back it up online", dir))
	}
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, lock.Close()) }()

	// Opening a database writes to it, and this may be the last copy of the state.
	scratch, err := os.MkdirTemp("", "naradctl-plane-backup-")
	if err != nil {
		return err
	}
	defer os.RemoveAll(scratch)
	if err := os.CopyFS(scratch, os.DirFS(state)); err != nil {
		return fmt.Errorf("copy the state: %w", err)
	}
	machine, err := fsm.Open(scratch, fsm.Options{})
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, machine.Close()) }()
	if fsm.Get(machine, fsm.Reader.Revision) == 0 {
		return fmt.Errorf("%s holds no flushed state: use another controller's directory", dir)
	}
	id, err := etcd.ClusterOf(machine.Metadata())
	if err != nil {
		id, err = etcdraft.ClusterOf(machine.Metadata())
	}
	if err != nil {
		return err
	}
	snapshot, err := machine.Snapshot()
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, snapshot.Close()) }()
	return snapshot.WriteBackup(w, fsm.BackupHeader{
		ClusterID: cluster.ClusterID(id), CreatedAt: time.Now(), Controller: "offline-export",
		Version: buildinfo.Version,
	})
}
