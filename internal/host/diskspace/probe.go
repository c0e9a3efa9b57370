package diskspace

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"syscall"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/naradctl/naradctl-plane/internal/backoff"
	"github.com/naradctl/naradctl-plane/internal/health"
)

const (
	// probeFile is overwritten and synced in each probed directory.
	probeFile = ".health-probe"
	// probeInterval is the pause between two probes.
	probeInterval = 2 * time.Second
)

// Probe tells monitor whether the disk of dir completes synced writes and how fast, until ctx ends.
func Probe(ctx context.Context, fs vfs.FS, dir string, monitor *health.Monitor) {
	for ctx.Err() == nil {
		monitor.Run("a test write to "+dir, health.DiskStalled, func() (health.Cause, error) {
			began := time.Now()
			err := TestWrite(fs, dir)
			if err == nil {
				monitor.NoteSync(dir, time.Since(began))
			}
			return classify(err)
		})
		backoff.Sleep(ctx, probeInterval)
	}
}

// classify returns the cause of a failed write, and the error with its remedy.
func classify(err error) (health.Cause, error) {
	switch {
	case errors.Is(err, syscall.ENOSPC), errors.Is(err, syscall.EDQUOT):
		return health.DiskFull, err
	case errors.Is(err, syscall.EMFILE), errors.Is(err, syscall.ENFILE):
		return health.NoDescriptors, err
	case errors.Is(err, syscall.EROFS):
		return health.DiskError, health.WithRemedy(err, health.Remedy{Action: health.CopyDisk})
	}
	return health.DiskError, err
}

// CheckWritable returns an error if a directory that a daemon has used before is on a disk that has since become
// read-only or fails. Any other problem with the directory is left to the daemon's start.
func CheckWritable(dir string) error {
	if _, err := os.Stat(filepath.Join(dir, probeFile)); errors.Is(err, os.ErrNotExist) {
		return nil
	}
	err := TestWrite(vfs.Default, dir)
	if !errors.Is(err, syscall.EROFS) && !errors.Is(err, syscall.EIO) {
		return nil
	}
	return health.WithRemedy(fmt.Errorf("the disk of %s cannot be written (%w): copy the directory to another disk "+
		"before you repair this one; see docs/runbooks/read-only-disk.md", dir, err),
		health.Remedy{Action: health.CopyDisk})
}

// TestWrite overwrites probeFile in place, so that it needs no new space after the first run.
func TestWrite(fs vfs.FS, dir string) error {
	f, err := fs.OpenReadWrite(fs.PathJoin(dir, probeFile), vfs.WriteCategoryUnspecified)
	if err != nil {
		return err
	}
	if _, err = f.WriteAt([]byte("naradctl-plane rewrites this file to check the disk.\n"), 0); err == nil {
		err = f.SyncData()
	}
	if err = cmp.Or(err, f.Close()); err != nil {
		return fmt.Errorf("test write to %s: %w", dir, err)
	}
	return nil
}
