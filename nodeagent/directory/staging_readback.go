package directory

import (
	"context"
	"os"
	"slices"
	"sync/atomic"

	"github.com/naradctl/naradctl-plane/internal/host/fstree"
	"github.com/naradctl/naradctl-plane/transfer/store"
)

// readBackState is the state that the files of a staging share for their verification.
type readBackState struct {
	pages pageIndex
	// hurried means that a large file is read concurrently. See store.Staging.Hurry.
	hurried atomic.Bool
	// finalizing is set during Finalize, which no comparison of pages follows.
	finalizing atomic.Bool
}

// readBack reads the unproven blocks of a synced file, and proves each block that has the source's digest. Every other
// block gets the digest that was read, so that one more round repairs all of the damage.
func (f *stagedFile) readBack(ctx context.Context, file *os.File, want store.File) (int64, error) {
	whole := int(f.size / store.BlockSize)
	var unproven []int
	for i, proven := range f.proven[:whole] {
		if !proven {
			unproven = append(unproven, i)
		}
	}
	runs := [][]int{unproven}
	if f.shared.hurried.Load() {
		runs = stripes(unproven)
	}
	var read atomic.Int64
	err := fstree.Each(runs, func(run []int) error {
		for _, i := range run {
			if err := ctx.Err(); err != nil {
				return err
			}
			b, err := hashBlock(file, i, !want.Sealed && !f.shared.finalizing.Load())
			if err != nil {
				return err
			}
			read.Add(store.BlockSize)
			f.shared.pages.put(f.name, i, b)
			f.digests.SetBlock(i, b.digest)
			f.proven[i] = b.digest == want.Blocks[i]
		}
		return ctx.Err()
	})
	if err != nil {
		return read.Load(), err
	}
	if at := int64(whole) * store.BlockSize; at < f.size && !f.proven[whole] {
		if err := f.digests.ReadAgain(file, at, f.size, f.size); err != nil {
			return read.Load(), err
		}
		read.Add(f.size - at)
		f.proven[whole] = f.digests.Block(whole) == want.Blocks[whole]
	}
	if i := slices.Index(f.proven, false); i >= 0 {
		return read.Load(), f.readsBackDifferently(i)
	}
	return read.Load(), nil
}
