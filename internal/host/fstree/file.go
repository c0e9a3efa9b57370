package fstree

import (
	"errors"
	"io"
	"io/fs"

	"golang.org/x/sys/unix"
)

// Descriptor is an open file: a *File or an *os.File.
type Descriptor interface {
	Fd() uintptr
	Name() string
}

// File is a regular file that is open for reading. Unlike an os.File, it needs no finalizer and no extra system calls,
// which together cost as much as reading a small file. It must be closed, and not concurrently with other methods.
type File struct {
	fd   int
	path string
}

// workingDir resolves paths as the process does.
var workingDir = &Dir{fd: unix.AT_FDCWD}

// OpenRegular is Dir.OpenRegular for a full path.
func OpenRegular(path string) (*File, Info, error) { return workingDir.OpenRegular(path) }

// OpenRegular opens and describes a file. It is safe for a path that a service may have replaced with a symbolic link
// or a pipe: anything but a regular file counts as Vanished.
func (d *Dir) OpenRegular(path string) (*File, Info, error) {
	fd, err := d.OpenFD(path, unix.O_RDONLY|unix.O_NONBLOCK)
	if err != nil {
		return nil, Info{}, err
	}
	f := &File{fd, path}
	info, err := Stat(f)
	if err == nil && !info.Mode.IsRegular() {
		err = &fs.PathError{Op: "open", Path: path, Err: fs.ErrNotExist}
	}
	if err != nil {
		return nil, info, errors.Join(err, f.Close())
	}
	return f, info, nil
}

// Fd implements Descriptor.
func (f *File) Fd() uintptr { return uintptr(f.fd) }

// Name returns the path with which the file was opened.
func (f *File) Name() string { return f.path }

// ReadAt implements io.ReaderAt.
func (f *File) ReadAt(p []byte, off int64) (n int, err error) {
	for n < len(p) {
		var k int
		err := workingDir.do("read", f.path, func() (err error) {
			k, err = unix.Pread(f.fd, p[n:], off+int64(n))
			return err
		})
		if err != nil {
			return n, err
		}
		if k == 0 {
			return n, io.EOF
		}
		n += k
	}
	return n, nil
}

// Sync writes back the file's dirty pages.
func (f *File) Sync() error {
	return workingDir.do("sync", f.path, func() error { return unix.Fsync(f.fd) })
}

// Close implements io.Closer.
func (f *File) Close() error {
	fd := f.fd
	f.fd = -1
	return unix.Close(fd)
}
