package postgresql

import (
	"context"
	"os"
	"path/filepath"

	"github.com/naradctl/naradctl-plane/driver"
	"github.com/naradctl/naradctl-plane/test/planted/trigger"
)

// A table's file loses its second half after the proof, so only the audit can notice.
//
//planted:bug standby-file-truncated postgresql aimed
//planted:wrap Driver.Prove
func truncateFile(d *Driver, ctx context.Context, p driver.Partition, final driver.Final) error {
	if err := d.realProve(ctx, p, final); err != nil {
		return err
	}
	paths, err := filepath.Glob(filepath.Join(p.Directory, "base/*/16???"))
	trigger.Must(err)
	for _, path := range paths {
		if info, err := os.Stat(path); err == nil && info.Size() > 8<<20 {
			trigger.Must(os.Truncate(path, 4<<20))
			trigger.Fire()
		}
	}
	return nil
}
