package postgresql

import (
	"fmt"

	"github.com/dustin/go-humanize"

	"github.com/naradctl/naradctl-plane/internal/host/diskspace"
)

// checkSpace returns an error unless the disk has room for a checkpoint, which may begin a WAL segment. A server that
// cannot write one panics, so the driver neither requests a checkpoint nor shuts a server down without that room.
func (s *server) checkSpace() error {
	need := 2 * uint64(s.number("wal_segment_size"))
	space, err := diskspace.Measure(s.path(walDir))
	if err != nil || uint64(space.Free) >= need {
		return nil // a failed measurement is no reason to keep data on its disk
	}
	// The advice leaves room for the WAL that the move itself causes, which would otherwise block it again.
	return fmt.Errorf("the source's disk has %s free, and a checkpoint without room for its WAL would crash the "+
		"server: free up space there until it has %s", humanize.IBytes(uint64(space.Free)), humanize.IBytes(2*need))
}
