// Package resync makes existing file contents durable before a process builds on them.
//
// Linux reports a writeback error once and then marks the page clean, so later fsyncs succeed without writing the page.
// A process cannot know whether an earlier process received the error, and therefore rewrites and syncs everything
// after the last fsync that is known to have succeeded.
//
// Directories need only an ordinary sync, because a journal error makes the file system read-only. Pebble needs
// nothing: it flushes its replayed WAL to new tables when it opens, and exits if a sync fails.
//
// The package does not track which part of a file is durable; each store does.
package resync

import (
	"errors"
	"fmt"
	"io"

	"github.com/cockroachdb/pebble/v2/vfs"
)

// step is the size of each read and write. The kernel caches files in aligned folios of up to 2 MiB and evicts only
// whole folios, so steps are aligned such that no folio spans two of them.
const step = 4 << 20

// File is the part of an open file that Range uses.
type File interface {
	io.ReaderAt
	io.WriterAt
	Sync() error
	Fd() uintptr
}

// Range rewrites the bytes [from, to) of f with their current contents, and syncs f. It needs no free space, and an
// interruption does not affect bytes that were already durable.
func Range(f File, from, to int64) error {
	buf := make([]byte, max(0, min(step, to-from)))
	for from < to {
		begin := from / step * step
		b := buf[:min(int64(len(buf)), to-from, begin+step-from)]
		if n, err := f.ReadAt(b, from); n < len(b) {
			if err == nil || err == io.EOF {
				err = io.ErrUnexpectedEOF
			}
			return fmt.Errorf("read the data to resync: %w", err)
		}
		// Evict the pages before writing. ext4 caches with each page that its extent is initialized, which is wrong
		// after a failed write: the page would be written to an extent that still reads as zeros.
		dropCached(f, begin, step)
		if _, err := f.WriteAt(b, from); err != nil {
			return fmt.Errorf("rewrite the data to resync: %w", err)
		}
		from += int64(len(b))
	}
	return f.Sync()
}

// Path calls Range on the named file.
func Path(fs vfs.FS, path string, from, to int64) error {
	f, err := fs.OpenReadWrite(path, vfs.WriteCategoryUnspecified)
	if err != nil {
		return err
	}
	return errors.Join(Range(f, from, to), f.Close())
}

// Whole calls Range on all of the named file.
func Whole(fs vfs.FS, path string) error {
	fi, err := fs.Stat(path)
	if err != nil {
		return err
	}
	return Path(fs, path, 0, fi.Size())
}
