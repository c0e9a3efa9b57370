package diskspace

import (
	"context"
	"errors"
	"os"
	"path/filepath"
	"slices"
	"time"

	"github.com/naradctl/naradctl-plane/internal/backoff"
	"github.com/naradctl/naradctl-plane/internal/health"
)

// WatchForHangs tells monitor when the disk of one of the directories hangs, until ctx ends. Unlike Probe, it leaves no
// file and ignores errors, so it suits directories that belong to a service. dirs must do no I/O.
func WatchForHangs(ctx context.Context, dirs func() []string, monitor *health.Monitor) {
	watchForHangs(ctx, dirs, monitor, touch)
}

func watchForHangs(ctx context.Context, dirs func() []string, monitor *health.Monitor, touch func(string)) {
	// Only a timely check clears a problem, so a slow directory is checked again even if dirs no longer lists it.
	var slow []string
	for backoff.Sleep(ctx, 2*probeInterval) {
		due := append(slow, dirs()...)
		slices.Sort(due)
		slow = nil
		for _, dir := range slices.Compact(due) {
			began := time.Now()
			monitor.Run("a test write to the disk of "+dir, health.DiskStalled, func() (health.Cause, error) {
				touch(dir)
				return "", nil
			})
			if time.Since(began) >= health.Grace {
				slow = append(slow, dir)
			}
		}
	}
}

// touch returns once the disk that holds dir, or would hold it, has answered a sync. It changes no directory.
func touch(dir string) {
	f, err := createUnnamed(dir)
	if err != nil {
		f, err = os.Open(dir)
	}
	switch parent := filepath.Dir(dir); {
	case err == nil:
		_, _ = f.Sync(), f.Close() // an error is an answer too
	case errors.Is(err, os.ErrNotExist) && parent != dir:
		touch(parent)
	}
}
