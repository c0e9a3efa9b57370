package postgresql

import (
	"encoding/binary"
	"path/filepath"
	"slices"

	"github.com/naradctl/naradctl-plane/driver"
	"github.com/naradctl/naradctl-plane/internal/drivers/dbhost"
)

// controlFile is only ever updated in place.
const controlFile = "global/pg_control"

// IsServer reports whether a process with this name belongs to a server.
func (*Driver) IsServer(name string) bool { return slices.Contains(Program.Names, name) }

// Anchors returns the entries of a data directory that last as long as its data.
func (*Driver) Anchors(driver.Partition) []string { return []string{controlFile} }

// Generation returns the location of the latest checkpoint, or zero if it cannot be read.
func (*Driver) Generation(p driver.Partition) uint64 {
	const offset = 32 // after the system identifier, two version numbers, the state and the time
	header := dbhost.ReadHeader(filepath.Join(p.Directory, controlFile), offset+8)
	if header == nil {
		return 0
	}
	return binary.NativeEndian.Uint64(header[offset:])
}
