package partitionlog

import (
	"github.com/cockroachdb/pebble/v2/vfs"
	"golang.org/x/sys/unix"
)

// startWriteback asks the kernel to begin writing a range without waiting, so that the sync at the end of
// a long copy has little left to do. It is a hint.
func startWriteback(f vfs.File, off, n int64) { _ = syncRange(f, off, n, unix.SYNC_FILE_RANGE_WRITE) }

// awaitWriteback waits until what startWriteback began is at the disk. It makes nothing durable: the file's size, and
// what tells where its bytes are, are not written. An error says that bytes are lost, and comes once: the sync after it
// succeeds.
func awaitWriteback(f vfs.File, off, n int64) error {
	err := syncRange(f, off, n, unix.SYNC_FILE_RANGE_WAIT_BEFORE)
	switch err {
	case unix.ENOSYS, unix.EOPNOTSUPP, unix.EINVAL, unix.ESPIPE:
		return nil // a file system that knows no ranges says everything with the sync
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

// dropCached gives back the pages that cache a file, but for those that are not written to disk yet. It is a hint.
func dropCached(f vfs.File) {
	if fd := f.Fd(); fd != vfs.InvalidFd {
		_ = unix.Fadvise(int(fd), 0, 0, unix.FADV_DONTNEED)
	}
}
