package partitionlog

import (
	"fmt"
	"io/fs"
	"path/filepath"
	"strconv"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/naradctl/naradctl-plane/internal/cluster"
	"github.com/naradctl/naradctl-plane/internal/destroy"
)

// sweepRetry is the delay before the trash is swept again after a failure.
const sweepRetry = 30 * time.Second

// discard renames a file or directory into the trash, without syncing, and leaves it to the sweeper. gone reports
// whether the rename happened, even if there is an error.
func (s *Store) discard(path string, why destroy.Evidence) (gone bool, err error) {
	to := s.newTrash()
	if err := s.gate().Trash(path, to, why); err != nil {
		return false, err
	}
	return true, s.sweepSoon(to)
}

func (s *Store) newTrash() string {
	return s.fs.PathJoin(s.opts.Dir, trashName, strconv.FormatUint(s.trash.Add(1), 10))
}

// sweepSoon wakes the sweeper. On a simulated file system there is no sweeper, so path is removed immediately.
func (s *Store) sweepSoon(path string) error {
	if s.fs != vfs.Default {
		if err := s.gate().RemoveAll(path, inTrash); err != nil {
			return fmt.Errorf("empty trash: %w", err)
		}
		return nil
	}
	select {
	case s.dirty <- struct{}{}:
	default:
	}
	return nil
}

// loadTrash schedules leftover trash for removal, and makes new trash names start after the existing ones.
func (s *Store) loadTrash() error {
	trash := s.fs.PathJoin(s.opts.Dir, trashName)
	names, err := list(s.fs, trash)
	if err != nil {
		return err
	}
	for _, n := range names {
		if i, ok := parseDirNumber(n); ok {
			s.trash.Store(max(s.trash.Load(), i))
		}
		if err := s.sweepSoon(s.fs.PathJoin(trash, n)); err != nil {
			return err
		}
	}
	return nil
}

// sweepLoop empties the trash until the store shuts down. The next Open continues with whatever is left.
func (s *Store) sweepLoop() {
	trash := filepath.Join(s.opts.Dir, trashName)
	for {
		var again <-chan time.Time
		if err := destroy.Sweep(s.life, trash, inTrash, s.opts.Pacer); err != nil {
			s.opts.SweepFailed(fmt.Errorf("empty trash: %w", err))
			again = time.After(sweepRetry)
		}
		select {
		case <-s.life.Done():
			return
		case <-s.dirty:
		case <-again:
		}
	}
}

// TrashBytes returns the size of the deleted files that the sweeper has yet to free.
func (s *Store) TrashBytes() (bytes cluster.Bytes) {
	if s.fs != vfs.Default {
		return 0 // see sweepSoon
	}
	// The sweeper removes entries during the walk, so errors are expected.
	_ = filepath.WalkDir(filepath.Join(s.opts.Dir, trashName), func(_ string, e fs.DirEntry, err error) error {
		if err == nil && e.Type().IsRegular() {
			if info, err := e.Info(); err == nil {
				bytes += cluster.Bytes(info.Size())
			}
		}
		return nil
	})
	return bytes
}
