package directory

import (
	"bufio"
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"os"
	"slices"
	"sync/atomic"

	"github.com/naradctl/naradctl-plane/internal/cluster"
	"github.com/naradctl/naradctl-plane/internal/host/fstree"
	"github.com/naradctl/naradctl-plane/transfer/store"
)

// syncFSInFreezeFrom is syncFSFrom for metadata. It is higher because clients are waiting, and a sync of the file
// system also waits for the writes of other partitions.
const syncFSInFreezeFrom = 2048

// Flush implements store.TreeStaging.
func (st *staging) Flush() error {
	st.publishSize()
	dirty := st.dirty()
	err := errors.ErrUnsupported
	if len(dirty) >= syncFSFrom {
		err = st.root.SyncFS()
	}
	if err = cmp.Or(st.writeback.wait(), err); err == nil && st.reservation != nil {
		// The files that describe the tree may be on another file system.
		err = fstree.Each(slices.DeleteFunc(slices.Clone(dirty), func(f *stagedFile) bool { return f.dir == st.root }),
			(*stagedFile).sync)
	}
	if errors.Is(err, errors.ErrUnsupported) {
		return fstree.Each(dirty, (*stagedFile).sync)
	}
	if err != nil {
		return discardUnsynced(dirty, err)
	}
	for _, f := range dirty {
		f.dirty = false
	}
	return nil
}

// dirty returns the files that were written since their last sync.
func (st *staging) dirty() (files []*stagedFile) {
	st.mu.Lock()
	defer st.mu.Unlock()
	for _, f := range st.mu.files {
		if f.dirty {
			files = append(files, f)
		}
	}
	return files
}

// discardUnsynced empties the files after a failed sync of their file system, because any of them may have lost writes.
func discardUnsynced(files []*stagedFile, cause error) error {
	var first error
	for _, f := range files {
		first = cmp.Or(first, f.truncate(0))
	}
	return errors.Join(fmt.Errorf("sync the staged copy: %w", cause), first)
}

// Prepare implements store.TreeStaging.
func (st *staging) Prepare(ctx context.Context, m store.Manifest) error {
	st.prepared = true
	st.readSincePrepare.Store(0)
	if err := st.prepare(ctx, m); err != nil {
		return err
	}
	return blockIfPermanent(st.readFiles(ctx, st.data()))
}

func (st *staging) prepare(ctx context.Context, m store.Manifest) error {
	if err := st.flushFor(m); err != nil {
		return err
	}
	// Files that clients are writing have no digests yet. Reading the files back now shortens the freeze, which has to
	// read only the blocks changed later.
	var unproven []store.File
	for _, want := range m.Files {
		isTree := want.Name == treeName || want.Name == changesName
		if want.Blocks != nil && !isTree {
			continue
		}
		f := st.file(want.Name)
		if isTree && (f == nil || !f.hasDigests(want.Blocks)) {
			return nil // the source has replaced this manifest
		}
		if f != nil && !f.isProven() {
			unproven = append(unproven, f.describe())
		}
	}
	if _, err := st.prove(ctx, unproven); err != nil {
		return err
	}
	t, err := st.readTree()
	if err != nil {
		return err
	}
	allocated, err := st.allocate(t)
	if err != nil {
		return err
	}
	if err := fstree.Rehearse(ctx, st.rehearsalDir(), t.Entries); err != nil {
		return blockIfPermanent(err)
	}
	mirror := st.swapMirror(nil)
	unsynced, err := mirror.Prepare(ctx, t.Entries)
	if err == nil {
		err = st.syncMetadata(append(unsynced, allocated...), syncFSFrom)
	}
	if err == nil {
		st.swapMirror(mirror)
	}
	return err
}

func (st *staging) swapMirror(next *fstree.Mirror) (previous *fstree.Mirror) {
	st.mu.Lock()
	defer st.mu.Unlock()
	previous, st.mu.mirror = st.mu.mirror, next
	return previous
}

// flushFor creates the empty files of m, which are never fetched, and syncs all files.
func (st *staging) flushFor(m store.Manifest) error {
	if err := st.open(); err != nil {
		return err
	}
	for i := range m.Files {
		if f := &m.Files[i]; f.Size == 0 && st.file(f.Name) == nil {
			if err := st.Write(f.Name, 0, nil); err != nil {
				return err
			}
		}
	}
	return cmp.Or(st.modify(nil), st.Flush())
}

// prove verifies the files concurrently and returns the number of bytes read.
func (st *staging) prove(ctx context.Context, files []store.File) (cluster.Bytes, error) {
	var total atomic.Int64
	var unproven []*store.File
	for i := range files {
		want := &files[i]
		if f := st.file(want.Name); f == nil || f.size != int64(want.Size) || !f.hasDigests(want.Blocks) ||
			!f.isProven() {
			unproven = append(unproven, want)
		}
	}
	err := fstree.Each(unproven, func(want *store.File) error {
		n, err := st.file(want.Name).prove(ctx, *want)
		total.Add(n)
		return err
	})
	return cluster.Bytes(total.Load()), err
}

// readTree returns the staged listing with its changes applied.
func (st *staging) readTree() (tree, error) {
	if err := st.loadBase(); err != nil || st.file(changesName) == nil {
		return st.base, err
	}
	t, err := st.decode(changesName)
	t.Entries = fstree.Order.Apply(st.base.Entries, t.Entries, t.Removed)
	return t, err
}

// loadBase decodes treeName into st.base, unless that is current.
func (st *staging) loadBase() error {
	whole := st.file(treeName)
	if whole == nil {
		return corrupt(treeName, "it is missing")
	}
	if whole.hasDigests(st.baseDigests) {
		return nil
	}
	t, err := st.decode(treeName)
	if err == nil {
		st.base, st.baseDigests = t, whole.blocks()
	}
	return err
}

func (st *staging) decode(name string) (tree, error) {
	f, err := st.top.OpenFile(name, os.O_RDONLY)
	if err != nil {
		return tree{}, err
	}
	defer f.Close()
	t, err := decodeTree(bufio.NewReaderSize(f, 64<<10))
	if err != nil {
		return t, corrupt(name, err.Error())
	}
	return t, nil
}

// Finalize implements store.Staging. Invariant I5.
func (st *staging) Finalize(ctx context.Context, m store.Manifest) (cluster.Bytes, error) {
	if err := st.flushFor(m); err != nil {
		return 0, err
	}
	st.Hurry(true)
	st.readBack.finalizing.Store(true)
	defer st.readBack.finalizing.Store(false)
	read, err := st.prove(ctx, m.Files)
	read += cluster.Bytes(st.readSincePrepare.Swap(0))
	if err != nil {
		return read, err
	}
	changed, err := st.changedFromOutside(ctx, m.Files)
	if err != nil {
		return read, err
	}
	readAgain, err := st.prove(ctx, changed)
	if read += readAgain; err != nil {
		return read, err
	}
	t, err := st.readTree()
	if err != nil {
		return read, err
	}
	if err := st.checkNames(m, t); err != nil {
		return read, err
	}
	if t.Position != uint64(m.LEO) {
		return read, corrupt(treeName, "it belongs to another freeze")
	}
	allocated, err := st.allocate(t)
	if err != nil {
		return read, err
	}
	mirror := st.swapMirror(nil)
	mirror.Around = nil // the stamps are no longer needed
	unsynced, err := mirror.Finish(ctx, t.Entries)
	if err == nil {
		err = st.syncMetadata(append(unsynced, allocated...), syncFSInFreezeFrom)
	}
	if fstree.Vanished(err) {
		err = corrupt(treeName, validText(err))
	}
	if err != nil {
		return read, err
	}
	st.mu.Lock()
	st.mu.final = &t
	st.mu.Unlock()
	return read, nil
}

// checkNames verifies that the staged files, the manifest and the tree agree. Comparing counts is enough, because prove
// finds a missing file of the manifest, and the mirror finds one of the tree.
func (st *staging) checkNames(m store.Manifest, t tree) error {
	st.mu.Lock()
	defer st.mu.Unlock()
	if len(st.mu.files) != len(m.Files) {
		extra := maps.Clone(st.mu.files)
		for _, f := range m.Files {
			delete(extra, f.Name)
		}
		for name := range extra {
			return corrupt(name, "the source has no such file")
		}
	}
	files := 1
	if st.mu.files[changesName] != nil {
		files++
	}
	for _, e := range t.Entries {
		if e.HasContent() {
			files++
		}
	}
	if files != len(m.Files) {
		return corrupt(treeName, "it does not list the same files as the manifest")
	}
	return nil
}

func (st *staging) FinalizeForced(context.Context, store.Manifest) (cluster.Offset, error) {
	return 0, cluster.Errorf(cluster.ReasonGate, "partition %s was copied during writes, "+
		"so the copy may be inconsistent: only its source can hand it over", st.ps.p)
}

// syncMetadata syncs the paths, or the whole file system if there are at least threshold of them.
func (st *staging) syncMetadata(paths []string, threshold int) error {
	if len(paths) >= threshold {
		if err := st.root.SyncFS(); !errors.Is(err, errors.ErrUnsupported) {
			return err
		}
	}
	slices.Sort(paths)
	return fstree.Each(slices.Compact(paths), st.root.Sync)
}
