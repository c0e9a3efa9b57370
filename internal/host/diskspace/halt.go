package diskspace

import (
	"context"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/naradctl/naradctl-plane/internal/health"
)

// Halting wraps inner so that a failed write returns only once the disk of dir accepts writes again, or ctx has ended.
//
// Pebble ends the process on such an error, and a restart cannot succeed while the disk is broken. Until then the
// daemon acts as it does on a stalled disk: it acknowledges nothing, serves reads, and reports the cause. The write is
// not repeated, because the kernel may have dropped the data of a failed sync.
func Halting(ctx context.Context, inner vfs.FS, dir string) vfs.FS {
	return &haltingFS{FS: inner, halt: func(err error) error {
		if cause, _ := classify(err); err != nil && cause != health.DiskFull {
			_ = Wait(ctx, func() error { return TestWrite(inner, dir) }) // err is returned either way
		}
		return err
	}}
}

type haltingFS struct {
	vfs.FS
	halt func(error) error
}

func (h *haltingFS) Unwrap() vfs.FS { return h.FS }

func (h *haltingFS) Create(name string, category vfs.DiskWriteCategory) (vfs.File, error) {
	return h.wrap(h.FS.Create(name, category))
}

func (h *haltingFS) ReuseForWrite(old, name string, category vfs.DiskWriteCategory) (vfs.File, error) {
	return h.wrap(h.FS.ReuseForWrite(old, name, category))
}

func (h *haltingFS) wrap(f vfs.File, err error) (vfs.File, error) {
	if err != nil {
		return nil, h.halt(err)
	}
	return haltingFile{f, h.halt}, nil
}

type haltingFile struct {
	vfs.File
	halt func(error) error
}

func (f haltingFile) Write(p []byte) (int, error) {
	n, err := f.File.Write(p)
	return n, f.halt(err)
}

func (f haltingFile) Sync() error { return f.halt(f.File.Sync()) }

func (f haltingFile) SyncData() error { return f.halt(f.File.SyncData()) }
