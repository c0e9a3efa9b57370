package partitionlog

import (
	"github.com/cockroachdb/pebble/v2/vfs"
	"golang.org/x/sys/unix"
)

// startWriteback asks the kernel to start writing a range without waiting, so that the sync at the end of a long copy
// has little left to do. It is only a hint.
func startWriteback(f vfs.File, off, n int64) { _ = syncRange(f, off, n, unix.SYNC_FILE_RANGE_WRITE) }

// awaitWriteback waits for the writes that startWriteback began. It does not make them durable, because the file's size
// and extent metadata are not written. An error means that bytes were lost. The kernel reports it only once, so a later
// sync would succeed.
func awaitWriteback(f vfs.File, off, n int64) error {
	err := syncRange(f, off, n, unix.SYNC_FILE_RANGE_WAIT_BEFORE)
	switch err {
	case unix.ENOSYS, unix.EOPNOTSUPP, unix.EINVAL, unix.ESPIPE:
		return nil // unsupported by this file system; the final sync reports any errors
	}
	return err
}

func syncRange(f vfs.File, off, n int64, flags int) error {
	fd := f.Fd()
	if fd == vfs.InvalidFd {
		return nil
	}
	return unix.SyncFileRange(int(fd), off, n, flags)
}

// dropCached asks the kernel to evict a file's clean pages from the page cache. It is only a hint.
func dropCached(f vfs.File) {
	if fd := f.Fd(); fd != vfs.InvalidFd {
		_ = unix.Fadvise(int(fd), 0, 0, unix.FADV_DONTNEED)
	}
}
