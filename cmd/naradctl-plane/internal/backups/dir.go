package backups

import (
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"sync"

	"github.com/naradctl/naradctl-plane/fsm"
	"github.com/naradctl/naradctl-plane/internal/cluster"
	"github.com/naradctl/naradctl-plane/internal/host/atomicfile"
)

// incomingFile holds the parts received so far. There is only one, so interrupted transfers do not accumulate.
const incomingFile = "incoming"

// Dir is an agent's directory of backups. It is safe for concurrent use.
type Dir struct {
	path string
	mu   sync.Mutex
}

// In returns the backup directory within an agent's data directory. The first backup creates the directory.
func In(dataDir string) *Dir { return &Dir{path: filepath.Join(dataDir, Folder)} }

// Receive writes one part of a backup of the cluster id. After the last part, Receive verifies and syncs the new backup
// before deleting obsolete backups. If two senders interleave their parts, the verification fails.
func (d *Dir) Receive(id cluster.ClusterID, offset uint64, data []byte, last bool) (err error) {
	d.mu.Lock()
	defer d.mu.Unlock()
	incoming := filepath.Join(d.path, incomingFile)
	defer func() {
		if err != nil {
			_ = os.Remove(incoming) // the next transfer replaces it otherwise
		}
	}()
	if offset > MaxBytes || offset+uint64(len(data)) > MaxBytes {
		return cluster.Invalid("data", "an agent keeps no backup above %d MiB", MaxBytes>>20)
	}
	f, err := d.openIncoming(offset)
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, f.Close()) }()
	if _, err := f.WriteAt(data, int64(offset)); err != nil || !last {
		return err
	}
	h, err := fsm.VerifyBackup(io.NewSectionReader(f, 0, MaxBytes))
	if err != nil {
		return err
	}
	name := File{CreatedAt: h.CreatedAt, Cluster: h.ClusterID, Revision: h.Revision}.Name()
	if _, ok := Parse(name); !ok || h.ClusterID != id {
		return fmt.Errorf("the backup is of cluster %q, not %q", h.ClusterID, id)
	}
	if err := f.Sync(); err != nil {
		return err
	}
	if err := os.Rename(incoming, filepath.Join(d.path, name)); err != nil {
		return err
	}
	if err := errors.Join(atomicfile.SyncDir(d.path), atomicfile.SyncDir(filepath.Dir(d.path))); err != nil {
		return err
	}
	return d.prune()
}

// openIncoming returns the incomplete backup, which must end at offset.
func (d *Dir) openIncoming(offset uint64) (*os.File, error) {
	path := filepath.Join(d.path, incomingFile)
	if offset == 0 {
		if err := os.Mkdir(d.path, 0o700); err != nil && !errors.Is(err, fs.ErrExist) {
			return nil, err
		}
		return os.OpenFile(path, os.O_RDWR|os.O_CREATE|os.O_TRUNC, 0o600)
	}
	if info, err := os.Stat(path); err != nil || uint64(info.Size()) != offset {
		return nil, fmt.Errorf("the part at offset %d does not continue the backup being received", offset)
	}
	return os.OpenFile(path, os.O_RDWR, 0)
}

// prune deletes obsolete backups. It leaves files with other names alone.
func (d *Dir) prune() error {
	entries, err := os.ReadDir(d.path)
	if err != nil {
		return err
	}
	var files []File
	for _, e := range entries {
		f, ok := Parse(e.Name())
		if info, err := e.Info(); ok && err == nil && info.Mode().IsRegular() {
			f.Size = info.Size()
			files = append(files, f)
		}
	}
	for _, f := range obsolete(files) {
		err = errors.Join(err, os.Remove(filepath.Join(d.path, f.Name())))
	}
	return err
}
