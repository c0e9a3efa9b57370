package store

import (
	"context"

	"github.com/naradctl/naradctl-plane/internal/cluster"
)

// Tree holds the facts from which a source decides whether an older agent would copy a directory faithfully. A Tree is
// never sent to the destination.
type Tree struct {
	// Extended describes an entry that has more than contents, an owner and permission bits. The string is empty if the
	// tree has no such entry.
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
	// Edit reads whole staged blocks at off into data, calls edit, and writes back the parts of data that edit
	// returns. It does not sync. Calls for different blocks may run concurrently, but not with other methods.
	Edit(name string, off int64, data []byte, edit func() ([]Extent, error)) error
	// Prepare does as much of Finalize as is possible while clients are writing, for a manifest that has been pulled.
	// It returns a BLOCKED error if this host cannot reproduce the metadata. It must not run concurrently.
	Prepare(ctx context.Context, m Manifest) error
}

// Extent is a range of a buffer. To is exclusive.
type Extent struct{ From, To int }

// Incremental is an optional interface of a PartitionStore whose manifests can be sent as differences.
type Incremental interface {
	// IncrementalManifest is Manifest for a destination of version 0.3 or later. Successive manifests of a tree differ
	// only by what has changed in it, even across a freeze.
	IncrementalManifest(p cluster.PartitionID, known []File) (Manifest, error)
}
