package extension

import (
	"context"
	"time"

	"github.com/naradctl/naradctl-plane/internal/cluster"
	"github.com/naradctl/naradctl-plane/transfer/store"
)

// PageSize is the unit in which changed blocks are compared and copied. A page's digest is its XXH3-64.
const PageSize = 8 << 10

// PageStaging extends store.TreeStaging. Its Edit may also run concurrently with changes to other files.
type PageStaging interface {
	// ReadStaged fills data from a staged file. It may run concurrently with any change outside that range.
	ReadStaged(name string, off int64, data []byte) error
	// StagedPageDigests returns the page digests of a range of whole blocks as they were last verified, without reading
	// the file. The result is nil if the digests are unknown. The file must not be changed concurrently.
	StagedPageDigests(name string, from, to int64) []uint64
	// WritePages is like Edit, but reads nothing. The blocks stay unverified until they have been synced and read back.
	WritePages(name string, patch PagePatch) error
}

// PagePatch replaces some pages in a run of whole blocks.
type PagePatch struct {
	// Offset is the start of the first block.
	Offset int64
	// Blocks holds the digests that the blocks must have afterwards.
	Blocks []uint64
	// Extents are relative to Offset, and Contents is the concatenation of their new bytes.
	Extents  []store.Extent
	Contents []byte
}

// HashedFile extends a store.ReadFile whose pages were hashed for the manifest of a freeze.
type HashedFile interface {
	// PageDigests returns the page digests of a range of whole blocks, or nil if they are unknown.
	PageDigests(from, to int64) []uint64
}

// PageSource extends a store.PartitionStore whose files are rewritten in place.
type PageSource interface {
	// OpenChanged is OpenFile, except that it also opens a file that has changed since the latest manifest.
	OpenChanged(p cluster.PartitionID, name string) (store.ReadFile, error)
	// SampleChanges watches the files that the latest Offer found to be in use for about a second.
	SampleChanges(ctx context.Context, p cluster.PartitionID) ChangeSample
}

// PatternChecker extends a store.PartitionStore that reuses digests because a driver has declared files as appended.
type PatternChecker interface {
	// RecheckPatterns makes the next manifest outside a freeze verify the digests that rest on such a declaration.
	RecheckPatterns(p cluster.PartitionID)
}

// ChangeSample records that clients rewrote Changed of Compared bytes within Window.
type ChangeSample struct {
	Compared, Changed cluster.Bytes
	Window            time.Duration
}
