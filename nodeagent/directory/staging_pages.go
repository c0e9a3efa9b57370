package directory

import (
	"cmp"
	"errors"
	"os"

	"github.com/naradctl/naradctl-plane/internal/cluster"
	"github.com/naradctl/naradctl-plane/internal/extension"
	"github.com/naradctl/naradctl-plane/transfer/store"
)

var _ extension.PageStaging = (*staging)(nil)

// ReadStaged implements extension.PageStaging.
func (st *staging) ReadStaged(name string, off int64, data []byte) error {
	if err := st.open(); err != nil {
		return err
	}
	f := st.file(name)
	if f == nil {
		return cluster.NotFound("file %s is not staged", name)
	}
	file, _, err := f.dir.OpenRegular(f.path)
	if err == nil {
		_, err = file.ReadAt(data, off)
		err = errors.Join(err, file.Close())
	}
	if err != nil {
		// Another process may have removed or shortened the file. guarded detects the change even with a no-op, and
		// empties the file to make the move fetch the data again.
		return cmp.Or(f.guarded(func() error { return nil }), err)
	}
	return nil
}

// StagedPageDigests implements extension.PageStaging.
func (st *staging) StagedPageDigests(name string, from, to int64) []uint64 {
	f := st.file(name)
	if f == nil {
		return nil
	}
	if info, err := f.dir.Lstat(f.path); err != nil || stampOf(info) != f.guard.stamp {
		return nil // another process has changed the file
	}
	first, end, ok := wholeBlocks(from, to, f.size)
	if !ok || end > len(f.proven) {
		return nil
	}
	var digests []uint64
	for i := first; i < end; i++ {
		if !f.proven[i] {
			return nil
		}
		digests = append(digests, f.digests.Block(i))
	}
	return st.readBack.pages.get(name, first, digests)
}

// WritePages implements extension.PageStaging.
func (st *staging) WritePages(name string, patch extension.PagePatch) error {
	if err := st.open(); err != nil {
		return err
	}
	f := st.file(name)
	if f == nil {
		return cluster.NotFound("file %s is not staged", name)
	}
	return st.change(f, func() error { return st.writePages(f, patch) })
}

func (st *staging) writePages(f *stagedFile, patch extension.PagePatch) error {
	length := len(patch.Blocks) * store.BlockSize
	first, _, ok := wholeBlocks(patch.Offset, patch.Offset+int64(length), f.size)
	total := 0
	for _, e := range patch.Extents {
		ok = ok && 0 <= e.From && e.From < e.To && e.To <= length
		total += e.To - e.From
	}
	if !ok || total != len(patch.Contents) {
		return cluster.Invalid("offset", "the pages at %d do not fit whole blocks of file %s", patch.Offset, f.name)
	}
	file, err := f.dir.OpenFile(f.path, os.O_WRONLY)
	if err != nil {
		return err
	}
	// Invariant I5: the new digests are only expected, so every block loses its proof, even one without a new page.
	st.mu.Lock()
	f.touch(patch.Offset, int64(length))
	for i, digest := range patch.Blocks {
		f.digests.SetBlock(first+i, digest)
	}
	st.mu.Unlock()
	contents := patch.Contents
	for _, e := range patch.Extents {
		n, err := file.WriteAt(contents[:e.To-e.From], patch.Offset+int64(e.From))
		if err != nil {
			return errors.Join(err, file.Close())
		}
		contents = contents[n:]
	}
	return file.Close()
}
