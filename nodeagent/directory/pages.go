package directory

import (
	"errors"
	"io"
	"slices"
	"sync"

	"github.com/zeebo/xxh3"

	"github.com/naradctl/naradctl-plane/internal/extension"
	"github.com/naradctl/naradctl-plane/transfer/store"
)

// Both sides of a file move read blocks to compute their digests. The same reading yields the digests of the pages, so
// that a freeze finds the changed pages without reading the blocks again. Page digests only select what is copied: a
// wrong one fails the verification of its block.

const (
	// maxIndexedBlocks limits a pageIndex to about 70 MiB. Further blocks are read again to compare their pages.
	maxIndexedBlocks = 64 << 10
	// stripeBlocks is how many blocks of a file one goroutine reads in a row. Long runs keep readahead effective.
	stripeBlocks = 32
	// hashWindow is how much is read at a time, so that both hashes find the data in the CPU cache.
	hashWindow = 256 << 10
)

// hashedBlock holds the digests of a whole block and of its pages, from one reading.
type hashedBlock struct {
	digest uint64
	pages  *[store.BlockSize / extension.PageSize]uint64
}

var hashWindows = sync.Pool{New: func() any { return new([hashWindow]byte) }}

// hashBlock reads the whole block with the given index. The pages are hashed only if withPages is set.
func hashBlock(file io.ReaderAt, index int, withPages bool) (b hashedBlock, _ error) {
	window := hashWindows.Get().(*[hashWindow]byte)
	defer hashWindows.Put(window)
	if withPages {
		b.pages = new([store.BlockSize / extension.PageSize]uint64)
	}
	var whole xxh3.Hasher
	for at := 0; at < store.BlockSize; at += hashWindow {
		if _, err := file.ReadAt(window[:], int64(index)*store.BlockSize+int64(at)); errors.Is(err, io.EOF) {
			return b, io.ErrUnexpectedEOF
		} else if err != nil {
			return b, err
		}
		_, _ = whole.Write(window[:]) // never fails
		for i := 0; withPages && i < hashWindow; i += extension.PageSize {
			b.pages[(at+i)/extension.PageSize] = xxh3.Hash(window[i : i+extension.PageSize])
		}
	}
	b.digest = whole.Sum64()
	return b, nil
}

// stripes splits the indexes of a file's blocks into the runs that are read concurrently.
func stripes(blocks []int) [][]int { return slices.Collect(slices.Chunk(blocks, stripeBlocks)) }

// wholeBlocks returns the indexes [first, end) of the blocks in a range. ok is false unless the range consists of whole
// blocks of a file with the given size.
func wholeBlocks(from, to, size int64) (first, end int, ok bool) {
	ok = 0 <= from && from < to && to <= size && from%store.BlockSize == 0 && to%store.BlockSize == 0
	return int(from / store.BlockSize), int(to / store.BlockSize), ok
}

// pageIndex holds page digests by file name and block. An entry is used only while its block has the same digest, so
// writes need not invalidate entries. The zero value is ready, and is safe for concurrent use.
type pageIndex struct {
	mu     sync.Mutex
	files  map[string]map[int]hashedBlock
	blocks int
}

func (x *pageIndex) put(name string, index int, b hashedBlock) {
	x.mu.Lock()
	defer x.mu.Unlock()
	_, replaces := x.files[name][index]
	if b.pages == nil || !replaces && x.blocks == maxIndexedBlocks {
		return
	}
	if x.files == nil {
		x.files = map[string]map[int]hashedBlock{}
	}
	if x.files[name] == nil {
		x.files[name] = map[int]hashedBlock{}
	}
	x.files[name][index] = b
	if !replaces {
		x.blocks++
	}
}

// get returns the page digests of the blocks from first on, which have the given digests. The result is nil unless the
// index has all of the blocks.
func (x *pageIndex) get(name string, first int, digests []uint64) (pages []uint64) {
	x.mu.Lock()
	defer x.mu.Unlock()
	for i, digest := range digests {
		b, ok := x.files[name][first+i]
		if !ok || b.digest != digest {
			return nil
		}
		pages = append(pages, b.pages[:]...)
	}
	return pages
}

func (x *pageIndex) forget(name string) {
	x.mu.Lock()
	defer x.mu.Unlock()
	x.blocks -= len(x.files[name])
	delete(x.files, name)
}
