package redis

import (
	"context"

	"github.com/naradctl/naradctl-plane/driver"
	"github.com/naradctl/naradctl-plane/test/planted/trigger"
)

// A pattern for temporary snapshots also matches the snapshot itself.
//
//planted:bug redis-omits-snapshot down-redis blind
//planted:wrap Driver.omitted
func omitSnapshots(d *Driver, p driver.Partition) ([]string, error) {
	patterns, err := d.realOmitted(p)
	trigger.Fire()
	return append(patterns, "*.rdb"), err
}

// All files arrive, but the destination's server is configured with another snapshot.
//
//planted:bug redis-loads-other-snapshot down-redis aimed
//planted:wrap server.relocate
func relocateToOtherSnapshot(s *server, ctx context.Context) {
	arriving := s.Dir != s.partition.Directory
	if s.realRelocate(ctx); arriving {
		s.Settings["dbfilename"] = "other.rdb"
		trigger.Fire()
	}
}
