package fstree

import (
	"errors"
	"io/fs"
	"os"
	"path/filepath"

	"golang.org/x/sys/unix"
)

// Dir is an open directory. Its methods take relative paths, so that the kernel does not resolve the directory's own
// path again for each file. It is safe for concurrent use.
type Dir struct {
	path string
	fd   int
}

// Open opens the directory at path.
func Open(path string) (*Dir, error) {
	fd, err := workingDir.OpenFD(path+"/.", unix.O_RDONLY|unix.O_DIRECTORY)
	if err != nil {
		return nil, err
	}
	return &Dir{path, fd}, nil
}

// Close must not run concurrently with other methods.
func (d *Dir) Close() error {
	fd := d.fd
	d.fd = -1
	return unix.Close(fd)
}

// Join returns the full path of a relative one.
func (d *Dir) Join(path string) string { return filepath.Join(d.path, path) }

// do retries an interrupted system call, and adds the operation and path to its error.
func (d *Dir) do(op, path string, call func() error) error {
	err := call()
	for err == unix.EINTR {
		err = call()
	}
	if err != nil {
		return &fs.PathError{Op: op, Path: d.Join(path), Err: err}
	}
	return nil
}

// OpenFD returns a descriptor that the caller must close. It fails on a symbolic link. New files get mode 0600.
func (d *Dir) OpenFD(path string, flag int) (fd int, err error) {
	err = d.do("open", path, func() (err error) {
		fd, err = unix.Openat(d.fd, path, flag|unix.O_NOFOLLOW|unix.O_CLOEXEC, 0o600)
		return err
	})
	return fd, err
}

// OpenFile is OpenFD for an os.File.
func (d *Dir) OpenFile(path string, flag int) (*os.File, error) {
	fd, err := d.OpenFD(path, flag)
	if err != nil {
		return nil, err
	}
	return os.NewFile(uintptr(fd), path), nil
}

// Sync makes a file or directory durable.
func (d *Dir) Sync(path string) error {
	f, err := d.OpenFile(path, os.O_RDONLY)
	if err != nil {
		return err
	}
	return errors.Join(f.Sync(), f.Close())
}

// Info is the result of a stat call.
type Info struct {
	Mode                fs.FileMode
	UID, GID            uint32
	HardLinked          bool
	Device, Inode       uint64
	Size                int64
	ModTime, ChangeTime Time
	// Allocated is the size, or the disk space that the file occupies if that is less. Excess is any space beyond that.
	Allocated, Excess int64
}

// Lstat describes a path without following a symbolic link.
func (d *Dir) Lstat(path string) (Info, error) {
	var st unix.Stat_t
	err := d.do("lstat", path, func() error { return unix.Fstatat(d.fd, path, &st, unix.AT_SYMLINK_NOFOLLOW) })
	return infoOf(&st), err
}

// Stat describes an open file.
func Stat(f Descriptor) (Info, error) {
	var st unix.Stat_t
	err := workingDir.do("stat", f.Name(), func() error { return unix.Fstat(int(f.Fd()), &st) })
	return infoOf(&st), err
}

var specialModes = [...]struct {
	mode fs.FileMode
	bit  uint32
}{{fs.ModeSetuid, unix.S_ISUID}, {fs.ModeSetgid, unix.S_ISGID}, {fs.ModeSticky, unix.S_ISVTX}}

func infoOf(st *unix.Stat_t) Info {
	mode := fs.FileMode(st.Mode) & fs.ModePerm
	switch st.Mode & unix.S_IFMT {
	case unix.S_IFREG:
	case unix.S_IFDIR:
		mode |= fs.ModeDir
	case unix.S_IFLNK:
		mode |= fs.ModeSymlink
	case unix.S_IFIFO:
		mode |= fs.ModeNamedPipe
	case unix.S_IFSOCK:
		mode |= fs.ModeSocket
	default:
		mode |= fs.ModeDevice
	}
	for _, special := range specialModes {
		if uint32(st.Mode)&special.bit != 0 {
			mode |= special.mode
		}
	}
	return Info{
		Mode: mode, UID: st.Uid, GID: st.Gid, HardLinked: st.Nlink > 1 && !mode.IsDir(),
		Device: uint64(st.Dev), Inode: st.Ino, Size: st.Size,
		Allocated: min(st.Size, st.Blocks*512), Excess: max(0, st.Blocks*512-st.Size),
		ModTime: TimeOf(st.Mtim.Unix()), ChangeTime: TimeOf(st.Ctim.Unix()),
	}
}

func (d *Dir) chmod(path string, mode fs.FileMode) error {
	bits := uint32(mode.Perm())
	for _, special := range specialModes {
		if mode&special.mode != 0 {
			bits |= special.bit
		}
	}
	return d.do("chmod", path, func() error { return unix.Fchmodat(d.fd, path, bits, 0) })
}

func (d *Dir) setModTime(path string, t Time) error {
	if t.IsZero() {
		return nil
	}
	spec, err := unix.TimeToTimespec(t.Time())
	if err != nil {
		return err
	}
	return d.do("set the time of", path, func() error {
		return unix.UtimesNanoAt(d.fd, path, []unix.Timespec{spec, spec}, unix.AT_SYMLINK_NOFOLLOW)
	})
}

// Vanished reports whether err means that a path was removed, or replaced by an entry of another type.
func Vanished(err error) bool {
	return err != nil && (errors.Is(err, fs.ErrNotExist) || errors.Is(err, unix.ENOTDIR) ||
		errors.Is(err, unix.ELOOP) || errors.Is(err, unix.ENXIO))
}
