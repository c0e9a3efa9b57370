package diskspace

import (
	"cmp"
	"context"
	"errors"
	"fmt"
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
			if errors.Is(err, syscall.ENOSPC) || errors.Is(err, syscall.EDQUOT) {
				return health.DiskFull, err
			}
			return health.DiskError, err
		})
		backoff.Sleep(ctx, probeInterval)
	}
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
