package postgresql

import (
	"fmt"
	"os"
	"path/filepath"

	"github.com/dustin/go-humanize"

	"github.com/naradctl/naradctl-plane/internal/host/diskspace"
)

// checkSpace returns an error unless the disk has free space for a checkpoint, which may begin a WAL segment.
// PostgreSQL panics if a segment cannot be written, so the driver checks before requesting a checkpoint or a shutdown.
func (s *server) checkSpace() error {
	need := 2 * uint64(s.number("wal_segment_size"))
	space, err := diskspace.Measure(s.path(walDir))
	if err != nil || uint64(space.Free) >= need {
		return nil // a failed measurement is no reason to keep data on its disk
	}
	// The advice leaves room for the WAL that the move itself causes, which would otherwise block it again.
	return fmt.Errorf("the source's disk has %s free, and a checkpoint without space for its WAL would crash the "+
		"server: free up space there until it has %s", humanize.IBytes(uint64(space.Free)), humanize.IBytes(2*need))
}

// checkSpaceToCarry returns an error unless the data directory's disk has free space for files from an external pg_wal.
func (s *server) checkSpaceToCarry(paths []string) error {
	size := func(paths ...string) (sum uint64) {
		for _, path := range paths {
			if info, err := os.Lstat(resolve(s.partition.Directory, path)); err == nil {
				sum += uint64(info.Size())
			}
		}
		return sum
	}
	const slack = 1 << 20 // for directories and status files
	need := size(paths...) + slack
	need -= min(need, size(s.glob(carriedWAL+"/*")...)) // an earlier attempt's copy is replaced
	space, err := diskspace.Measure(s.partition.Directory)
	if err != nil || uint64(space.Free) >= need {
		return nil
	}
	return fmt.Errorf("pg_wal is a symbolic link, so the move first copies the WAL into %s, whose disk has %s free: "+
		"free up space there until it has %s", s.partition.Directory, humanize.IBytes(uint64(space.Free)),
		humanize.IBytes(need))
}

// explainFailedStart adds the remedy to the error of a start if an external pg_wal is full. The agent measures only the
// data directory's disk.
func (s *server) explainFailedStart(err error) error {
	need := 2 * uint64(s.number("wal_segment_size"))
	dir, linkErr := filepath.EvalSymlinks(s.path(walDir))
	space, measureErr := diskspace.Measure(dir)
	if linkErr != nil || measureErr != nil || !s.hasExternalWAL() || uint64(space.Free) >= need {
		return err
	}
	return fmt.Errorf("%w; the disk of %s has %s free: free up space there until it has %s, but delete no WAL",
		err, dir, humanize.IBytes(uint64(space.Free)), humanize.IBytes(2*need))
}
