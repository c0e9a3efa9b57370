package partitionlog

import (
	"errors"
	"io"
	"os"
	"syscall"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/naradctl/naradctl-plane/internal/host/blockread"
)

// openPlain opens a real file for the monitor, without the system calls by which vfs.Default probes each file's support
// for polling and for syncing ranges. It returns nil for another file system and on any error. The caller then opens
// the file through fs, which reports the error.
func openPlain(fs vfs.FS, path string) *os.File {
	if reads, ok := fs.(*blockread.FS); ok {
		fs = reads.Unwrap()
	}
	if fs != vfs.Default {
		return nil
	}
	fd, err := syscall.Open(path, syscall.O_RDONLY|syscall.O_CLOEXEC, 0)
	if err != nil {
		return nil
	}
	return os.NewFile(uintptr(fd), path)
}

func openReader(fs vfs.FS, path string) (io.ReadCloser, error) {
	if f := openPlain(fs, path); f != nil {
		return f, nil
	}
	return fs.Open(path)
}

// statReadable is like fs.Stat, but also fails if the file cannot be opened for reading.
func statReadable(fs vfs.FS, path string) (os.FileInfo, error) {
	if f := openPlain(fs, path); f != nil {
		info, err := f.Stat()
		return info, errors.Join(err, f.Close())
	}
	f, err := fs.Open(path)
	if err != nil {
		return nil, err
	}
	info, err := f.Stat()
	return info, errors.Join(err, f.Close())
}
