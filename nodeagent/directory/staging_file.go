package directory

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"slices"
	"sync"

	"github.com/naradctl/naradctl-plane/internal/cluster"
	"github.com/naradctl/naradctl-plane/internal/destroy"
	"github.com/naradctl/naradctl-plane/internal/host/fstree"
	"github.com/naradctl/naradctl-plane/transfer/store"
)

// stagedFile is one file of a staged copy. Calls for one file are sequential. It holds no descriptor between calls.
type stagedFile struct {
	name string
	// path is relative to dir.
	dir  *fstree.Dir
	path string
	size int64
	// A running hash takes over 1 KiB, so only large files keep digests. A small file keeps its one digest in sum.
	digests *store.Digests
	sum     uint64
	// dirty is set from a write until the next sync.
	dirty bool
	// proven marks the blocks that were read back after a sync and not written since.
	proven []bool
	guard  stampGuard
	shared *readBackState
	// allocation is the disk allocation last applied to the file, or nil if the length has changed since.
	allocation *fstree.Allocation
}

// smallFile is the size up to which a file is hashed again from the start when it changes.
const smallFile = 128 << 10

func (f *stagedFile) blocks() []uint64 {
	switch {
	case f.digests != nil:
		return f.digests.Blocks()
	case f.size == 0:
		return []uint64{}
	}
	return []uint64{f.sum}
}

func (f *stagedFile) hasDigests(want []uint64) bool {
	if f.digests == nil && f.size > 0 {
		return len(want) == 1 && want[0] == f.sum
	}
	return slices.Equal(f.blocks(), want)
}

// isProven reports whether all of the file is synced and has been read back.
func (f *stagedFile) isProven() bool {
	return !f.dirty && int64(len(f.proven))*store.BlockSize >= f.size && !slices.Contains(f.proven, false)
}

func (f *stagedFile) describe() store.File {
	return store.File{Name: f.name, Size: cluster.Bytes(f.size), Blocks: f.blocks()}
}

var runningHashes = sync.Pool{New: func() any { return new(store.Digests) }}

// with opens the file and calls fn. f.digests is non-nil during the call.
func (f *stagedFile) with(flag int, fn func(*os.File) error) error {
	file, err := f.dir.OpenFile(f.path, flag)
	if err != nil {
		return err
	}
	if f.digests == nil {
		d := runningHashes.Get().(*store.Digests)
		*d = store.Digests{}
		if err := d.AddSparse(file, 0, f.size, holesOf(file, f.size)); err != nil {
			return errors.Join(err, file.Close())
		}
		f.digests = d
	}
	err = fn(file)
	if f.size <= smallFile {
		f.sum = f.digests.Block(0)
		runningHashes.Put(f.digests)
		f.digests = nil
	}
	return errors.Join(err, file.Close())
}

// touch invalidates the proof of a range that is about to be written.
func (f *stagedFile) touch(off, n int64) {
	f.dirty = true
	for i := off / store.BlockSize; i*store.BlockSize < off+n && i < int64(len(f.proven)); i++ {
		f.proven[i] = false
	}
}

// grow appends data followed by a hole, creating the file if necessary.
func (f *stagedFile) grow(data []byte, hole int64) error {
	return f.with(os.O_CREATE|os.O_RDWR, func(file *os.File) error {
		n := int64(len(data)) + hole
		f.touch(f.size, n)
		f.allocation = nil
		err := writeSparse(file, f.size, data)
		if err == nil && hole > 0 {
			err = destroy.Truncate(file, f.size+n, stagedData)
		}
		if err != nil {
			return errors.Join(err, destroy.Truncate(file, f.size, stagedData))
		}
		f.digests.Add(data)
		f.digests.AddZeros(hole)
		f.size += n
		return nil
	})
}

func (f *stagedFile) patch(off int64, data []byte) error {
	return f.with(os.O_RDWR, func(file *os.File) error {
		f.touch(off, int64(len(data)))
		if _, err := file.WriteAt(data, off); err != nil {
			return errors.Join(err, f.truncateOpen(file, off/store.BlockSize*store.BlockSize))
		}
		return f.digests.ReadAgain(file, off, off+int64(len(data)), f.size)
	})
}

func (f *stagedFile) truncate(size int64) error {
	return f.with(os.O_RDWR, func(file *os.File) error { return f.truncateOpen(file, size) })
}

func (f *stagedFile) truncateOpen(file *os.File, size int64) error {
	whole := size / store.BlockSize
	d := store.DigestsAfter(f.blocks()[:whole])
	if err := d.AddFrom(file, whole*store.BlockSize, size); err != nil {
		return err
	}
	err := destroy.Truncate(file, size, stagedData)
	if errors.Is(err, destroy.ErrShared) {
		err = f.replaceWithPrefix(file, size)
	}
	if err != nil {
		return err
	}
	f.digests, f.size, f.dirty, f.allocation = &d, size, true, nil
	f.proven = f.proven[:min(int64(len(f.proven)), whole)]
	return nil
}

// replaceWithPrefix shortens a file that a backup has hard-linked, without changing the backup.
func (f *stagedFile) replaceWithPrefix(shared *os.File, size int64) error {
	if err := destroy.Remove(f.dir.Join(f.path), stagedData); err != nil {
		return err
	}
	f.digests, f.size, f.proven = new(store.Digests), 0, nil
	own, err := f.dir.OpenFile(f.path, os.O_CREATE|os.O_EXCL|os.O_WRONLY)
	if err != nil {
		return err
	}
	if _, err = io.Copy(own, io.NewSectionReader(shared, 0, size)); err != nil {
		err = errors.Join(err, destroy.Truncate(own, 0, stagedData))
	}
	return errors.Join(err, own.Close())
}

// sync makes the file durable. After a failure it discards the contents, because a second fsync would succeed
// without writing them.
func (f *stagedFile) sync() error {
	if !f.dirty {
		return nil
	}
	if err := f.dir.Sync(f.path); err != nil {
		return errors.Join(fmt.Errorf("sync staged file %s: %w", f.name, err), f.truncate(0))
	}
	f.dirty = false
	return nil
}

// prove syncs the file, reads back the blocks that are not yet proven, and compares them with the source's digests.
func (f *stagedFile) prove(ctx context.Context, want store.File) (read int64, err error) {
	switch {
	case f == nil || f.size != int64(want.Size):
		return 0, corrupt(want.Name, "its length differs from the source's")
	case !f.hasDigests(want.Blocks):
		return 0, corrupt(want.Name, "its digests differ from the source's")
	}
	if _, err := f.revalidate(); err != nil {
		return 0, err
	}
	if err := f.sync(); err != nil {
		return 0, err
	}
	f.proven = append(f.proven, make([]bool, len(want.Blocks)-len(f.proven))...)
	if !slices.Contains(f.proven, false) {
		return 0, nil
	}
	if f.digests == nil {
		return f.size, cmp.Or(ctx.Err(), f.proveSmall())
	}
	err = f.with(os.O_RDONLY, func(file *os.File) error {
		f.proveHoles(file, want)
		read, err = f.readBack(ctx, file, want)
		return err
	})
	return read, err
}

// proveSmall reads back a file that has only one digest.
func (f *stagedFile) proveSmall() error {
	file, info, err := f.dir.OpenRegular(f.path)
	if err != nil {
		return err
	}
	var d store.Digests
	if err := errors.Join(d.AddFrom(file, 0, f.size), file.Close()); err != nil {
		return err
	}
	if sum := d.Block(0); sum != f.sum {
		f.sum = sum
		return f.readsBackDifferently(0)
	}
	f.proven[0] = true
	if f.allocation == nil && info.Allocated == f.size {
		f.allocation = &ordinaryAllocation // saves staging.allocate a lookup and an lstat
	}
	return nil
}

func (f *stagedFile) readsBackDifferently(block int) error {
	return corrupt(f.name, fmt.Sprintf("block %d reads back differently from what was written", block))
}

// proveHoles proves the blocks that are zero at the source and unallocated here, without reading them.
func (f *stagedFile) proveHoles(file *os.File, want store.File) {
	for _, h := range holesOf(file, f.size) {
		for i := h.From / store.BlockSize; i < h.To/store.BlockSize; i++ {
			f.proven[i] = want.Blocks[i] == store.ZeroDigest()
		}
	}
}

var zeros [64 << 10]byte

// writeSparse appends data at off, leaving holes for runs of zeros so that sparse files stay sparse. See
// staging.allocate for the other zeros.
func writeSparse(f *os.File, off int64, data []byte) error {
	for len(data) > 0 {
		n := min(len(data), len(zeros))
		part, at := data[:n], off
		data, off = data[n:], off+int64(n)
		var err error
		if bytes.Equal(part, zeros[:n]) {
			err = destroy.Truncate(f, at+int64(n), stagedData)
		} else {
			_, err = f.WriteAt(part, at)
		}
		if err != nil {
			return err
		}
	}
	return nil
}
