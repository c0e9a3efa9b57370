package directory

import (
	"cmp"
	"errors"

	"github.com/naradctl/naradctl-plane/internal/cluster"
	"github.com/naradctl/naradctl-plane/internal/extension"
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
