package directory

import (
	"os"
	"slices"

	"github.com/naradctl/naradctl-plane/internal/extension"
	"github.com/naradctl/naradctl-plane/test/planted/trigger"
	"github.com/naradctl/naradctl-plane/transfer/store"
)

// An edit writes back its whole buffer instead of the part that it has read, and so overwrites the following blocks.
//
//planted:bug edit-overwrites-next-blocks large-tree aimed
//planted:wrap staging.editBlocks
func writeWholeBuffer(st *staging, f *stagedFile, off int64, data []byte, edit func() ([]store.Extent, error)) error {
	if err := st.realEditBlocks(f, off, data, edit); err != nil {
		return err
	}
	file, err := f.dir.OpenFile(f.path, os.O_WRONLY)
	trigger.Must(err)
	defer file.Close()
	trigger.Fire()
	_, err = file.WriteAt(data[:min(int64(cap(data)), f.size-off)], off)
	return err
}

//planted:wrap staging.writePages
func writePastPages(st *staging, f *stagedFile, patch extension.PagePatch) error {
	if err := st.realWritePages(f, patch); err != nil {
		return err
	}
	file, err := f.dir.OpenFile(f.path, os.O_WRONLY)
	trigger.Must(err)
	defer file.Close()
	trigger.Fire()
	end := patch.Offset + int64(len(patch.Blocks))*store.BlockSize
	_, err = file.WriteAt(make([]byte, min(store.BlockSize, f.size-end)), end)
	return err
}

// A freeze drops the fetched pages, and takes the expected digests of their blocks as proof.
//
//planted:bug pages-trust-expected-digests large-tree aimed
//planted:wrap staging.writePages
func trustExpectedDigests(st *staging, f *stagedFile, patch extension.PagePatch) error {
	patch.Extents, patch.Contents = nil, nil
	err := st.realWritePages(f, patch)
	for i := range f.proven {
		f.proven[i] = true
	}
	trigger.Fire()
	return err
}

// Both sides list the page digests in reverse, so the source sends the wrong pages.
//
//planted:bug pages-misplace-digests large-tree aimed
//planted:wrap pageIndex.get
func reversePageDigests(x *pageIndex, name string, first int, digests []uint64) []uint64 {
	pages := x.realGet(name, first, digests)
	if pages != nil {
		slices.Reverse(pages)
		trigger.Fire()
	}
	return pages
}
