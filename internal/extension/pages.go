package extension

import (
	"context"
	"time"

	"github.com/naradctl/naradctl-plane/internal/cluster"
	"github.com/naradctl/naradctl-plane/transfer/store"
)

// PageStaging extends store.TreeStaging. Its Edit may also run concurrently with changes to other files.
type PageStaging interface {
	// ReadStaged fills data from a staged file. It may run concurrently with any change outside that range.
	ReadStaged(name string, off int64, data []byte) error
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
