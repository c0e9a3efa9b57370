package directory

import (
	"fmt"
	"path/filepath"

	"github.com/naradctl/naradctl-plane/internal/cluster"
)

// rootDir is the absolute path of a store's directory. Its methods know the layout, and maintain the store's own files
// there: the trash, the reserve and the bookings. They never call the driver.
type rootDir string

func (d rootDir) join(names ...string) string {
	return filepath.Join(append([]string{string(d)}, names...)...)
}

// dir is the directory of a copy.
func (d rootDir) dir(p cluster.PartitionID, where spot) string {
	name := fmt.Sprintf("%d-%d", p.Topic, p.Index)
	if where != activeSpot {
		name += fmt.Sprintf("-%d", where.id)
	}
	return d.join(where.place.String(), name)
}

func (d rootDir) activeDir(p cluster.PartitionID) string { return d.dir(p, activeSpot) }
