package daemon

import (
	"cmp"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"time"

	"github.com/naradctl/naradctl-plane/consensus"
	"github.com/naradctl/naradctl-plane/controller"
	"github.com/naradctl/naradctl-plane/fsm"
	"github.com/naradctl/naradctl-plane/internal/buildinfo"
	"github.com/naradctl/naradctl-plane/internal/cluster"
	"github.com/naradctl/naradctl-plane/internal/config"
	"github.com/naradctl/naradctl-plane/internal/host/datadir"
)

// ExportBackup writes a backup of a stopped controller's state, including the changes that only its Raft log has. If
// the log cannot be read, ExportBackup calls warn and exports the state without those changes.
func ExportBackup(dir string, w io.Writer, warn func(error)) (err error) {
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
	term, err := replayLog(dir, machine, warn)
	if err != nil {
		return err
	}
	if fsm.Get(machine, fsm.Reader.Revision) == 0 {
		return fmt.Errorf("%s holds no flushed state: use another controller's directory", dir)
	}
	var id string
	for _, name := range Backends() { // a damaged directory may lack its marker
		if id, err = backends[name].clusterOf(machine.Metadata()); err == nil {
			break
		}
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
		Version: buildinfo.Version, Term: term,
	})
}

// replayLog applies the consensus log in dir to machine, if the backend keeps a log there. A failure before the first
// entry is applied only causes a warning. A later failure is an error, because machine may be partly updated.
func replayLog(dir string, machine *fsm.Machine, warn func(error)) (term uint64, err error) {
	replay := backends[cmp.Or(backendAt(dir), config.BackendRaft)].replay
	if replay == nil {
		return 0, nil
	}
	sm := &replayedMachine{StateMachine: controller.StateMachine{Machine: machine}}
	if term, err = replay(dir, sm); err != nil && !sm.applying {
		warn(fmt.Errorf("the backup may lack the controller's last changes: %w", err))
		return 0, nil
	}
	return term, err
}

// replayedMachine records whether a replay has begun to apply entries.
type replayedMachine struct {
	controller.StateMachine
	applying bool
}

// Apply implements consensus.StateMachine.
func (m *replayedMachine) Apply(entries []consensus.Entry) ([]any, error) {
	m.applying = true
	return m.StateMachine.Apply(entries)
}
