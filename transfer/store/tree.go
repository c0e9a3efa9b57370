package store

import (
	"context"

	"github.com/naradctl/naradctl-plane/internal/cluster"
)

// Tree is what a source needs to decide whether an older agent would copy a directory faithfully. It is not sent.
type Tree struct {
	// Extended describes an entry that has more than contents, an owner and permission bits, or is empty.
	Extended string
	// Directories lists the paths of all directories.
	Directories []string
}

// Hole is an unallocated range of a sparse file. To is exclusive, and both ends are multiples of BlockSize.
type Hole struct{ From, To int64 }

// DataFrom returns the number of bytes from off to the end of the file, excluding holes.
func (f File) DataFrom(off cluster.Bytes) cluster.Bytes {
	n := f.Size - off
	for _, h := range f.Holes {
		n -= cluster.Bytes(max(0, h.To-max(h.From, int64(off))))
	}
	return n
}

// TreeStaging is an optional interface of a Staging whose files form a directory tree and are independent of each
// other. Small files are fetched and synced in batches, and holes are not transferred.
type TreeStaging interface {
	Patching
	// WriteHole is Write of n zero bytes, without allocating them.
	WriteHole(name string, off, n int64) error
	// Flush syncs all files. It must not run concurrently with other methods.
	Flush() error
	// Rehearse returns a BLOCKED error if this host cannot reproduce the metadata of the staged manifest.
	Rehearse(ctx context.Context) error
}
