package directory

import (
	"os"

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
