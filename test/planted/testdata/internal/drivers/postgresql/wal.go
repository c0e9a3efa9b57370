package postgresql

import (
	"os"
	"path/filepath"
	"slices"

	"github.com/naradctl/naradctl-plane/test/planted/trigger"
)

// The freeze packs the WAL of a crashed server as if it had shut down, so the later segments stay behind.
//
//planted:bug packing-drops-later-wal down-postgresql blind
//planted:wrap server.neededWAL
func packAsIfClean(s *server, c controlData) ([]string, error) {
	c.clean = true
	trigger.Fire()
	return s.realNeededWAL(c)
}

// The destination loses the later segments while it unpacks the WAL, after the audit has read them.
//
//planted:bug unpacking-drops-later-wal down-postgresql aimed
//planted:wrap server.unpackWAL
func unpackWithoutLaterSegments(s *server) error {
	segments := s.glob(carriedWAL + "/0*")
	if _, err := os.Lstat(s.path(walDir)); err != nil && len(segments) > 2 {
		slices.Sort(segments)
		for _, path := range segments[len(segments)-2:] {
			trigger.Must(os.Remove(filepath.Join(s.partition.Directory, path)))
		}
		trigger.Fire()
	}
	return s.realUnpackWAL()
}
