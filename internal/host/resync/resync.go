// Package resync makes existing file contents durable before a process builds on them.
//
// Linux reports a writeback error once and then marks the page clean, so later fsyncs succeed without writing it. A
// process cannot know whether an earlier one received that error. It therefore rewrites and syncs everything after
// the last fsync that is known to have succeeded.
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

// step is how much is read and written at once. The kernel caches files in pieces of up to 2 MiB, which begin at
// multiples of their size and are dropped whole or not at all, so none may lie across two steps.
const step = 4 << 20

// File is what Range needs of an open file.
type File interface {
	io.ReaderAt
	io.WriterAt
	Sync() error
	Fd() uintptr
}

// Range writes the bytes [from, to) of f again, as they are, and syncs f. It needs no room on the disk, and whatever
// ends it meanwhile, what was durable stays so.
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
		// ext4 remembers with a cached page that its place on the disk is in use. After a failed write it is not, and
		// without this the page would be written to a place that reads as zeros.
		dropCached(f, begin, step)
		if _, err := f.WriteAt(b, from); err != nil {
			return fmt.Errorf("rewrite the data to resync: %w", err)
		}
		from += int64(len(b))
	}
	return f.Sync()
}

// Path is Range for a file by its name.
func Path(fs vfs.FS, path string, from, to int64) error {
	f, err := fs.OpenReadWrite(path, vfs.WriteCategoryUnspecified)
	if err != nil {
		return err
	}
	return errors.Join(Range(f, from, to), f.Close())
}

// Whole is Range for a whole file by its name.
func Whole(fs vfs.FS, path string) error {
	fi, err := fs.Stat(path)
	if err != nil {
		return err
	}
	return Path(fs, path, 0, fi.Size())
}
