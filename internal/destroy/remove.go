package destroy

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"time"

	"golang.org/x/sys/unix"

	"github.com/naradctl/naradctl-plane/internal/backoff"
	"github.com/naradctl/naradctl-plane/internal/host/mounts"
	"github.com/naradctl/naradctl-plane/internal/pacing"
)

// MountError reports a mount point at which a deletion stopped.
type MountError struct{ Path string }

func (e *MountError) Error() string {
	return fmt.Sprintf("%s is a mount point, and deletion stops at mounts: unmount it", e.Path)
}

// Remove removes a file, a symbolic link or an empty directory, like os.Remove.
func Remove(path string, why Evidence) error {
	if err := why.Check(path); err != nil {
		return err
	}
	return os.Remove(path)
}

// RemoveAll removes as much of a tree as possible. A missing path is not an error. A mount is left in place, and
// reported as a *MountError.
func RemoveAll(path string, why Evidence) error {
	if err := why.Check(path); err != nil {
		return err
	}
	// Cleaning drops a trailing slash, which would make the kernel follow a link.
	clean := filepath.Clean(path)
	if base := filepath.Base(clean); base == "." || base == ".." || base == "/" {
		return &fs.PathError{Op: "remove", Path: path, Err: unix.EINVAL}
	}
	return remover{ctx: context.Background()}.remove(unix.AT_FDCWD, clean, clean)
}

// Trash renames a file or directory to the path trash, for later removal. The rename is atomic, so a crash leaves path
// either complete or absent. Trash does not sync. A directory that contains a mount is refused with a *MountError,
// because the rename would move the mount too.
func Trash(path, trash string, why Evidence) error {
	if err := why.Check(path); err != nil {
		return err
	}
	if info, err := os.Lstat(path); err == nil && info.IsDir() {
		found, err := mounts.Below(path)
		if err != nil {
			return err
		}
		if len(found) > 0 {
			return &MountError{filepath.Join(path, found[0])}
		}
	}
	return os.Rename(path, trash)
}

// Freeing a large file in one step delays every fsync on the file system: by 12 ms for 64 MiB if it discards blocks.
// Sweep therefore frees files from the end, at up to 800 MB/s, as RocksDB's SstFileManager does.
const (
	sweepStep  = 4 << 20
	sweepPause = 5 * time.Millisecond
	// stepCost is the number of copied bytes that a step counts as, for pacing.
	stepCost = sweepStep / 16
)

// Sweep empties a directory like RemoveAll, but frees large files gradually. It returns nil early if ctx ends. pacer
// may be nil.
func Sweep(ctx context.Context, dir string, why Evidence, pacer *pacing.Pacer) error {
	if err := why.Check(dir); err != nil {
		return err
	}
	d, err := os.OpenFile(dir, os.O_RDONLY|unix.O_DIRECTORY|unix.O_NOFOLLOW, 0)
	if err != nil {
		return err
	}
	defer d.Close()
	if err := (remover{ctx: ctx, gradual: true, pacer: pacer}).empty(d, dir); ctx.Err() == nil {
		return err
	}
	return nil
}

// remover works relative to open directories, so that replacing a directory with a link cannot redirect it.
type remover struct {
	ctx     context.Context
	gradual bool
	pacer   *pacing.Pacer
}

// remove removes the entry name of the directory parent. path is its full name, for errors.
func (r remover) remove(parent int, name, path string) error {
	if r.gradual {
		r.shrink(parent, name)
	}
	if err := r.ctx.Err(); err != nil {
		return err
	}
	err := unlink(parent, name, 0)
	if err == unix.EISDIR || err == unix.EPERM { // macOS reports a directory as EPERM
		// rmdir reports a mount point as EBUSY before it looks at the contents, for bind mounts too.
		if dirErr := unlink(parent, name, unix.AT_REMOVEDIR); dirErr != unix.ENOTDIR {
			err = dirErr
		}
	}
	if err == unix.ENOTEMPTY || err == unix.EEXIST {
		if err := r.descend(parent, name, path); err != nil {
			return err
		}
		err = unlink(parent, name, unix.AT_REMOVEDIR)
	}
	switch err {
	case nil, unix.ENOENT:
		return nil
	case unix.EBUSY:
		if mounts.IsMountPoint(path) {
			return &MountError{path}
		}
	}
	return &fs.PathError{Op: "remove", Path: path, Err: err}
}

func (r remover) descend(parent int, name, path string) error {
	d, err := openAt(parent, name, unix.O_RDONLY|unix.O_DIRECTORY)
	if err == unix.ENOENT {
		return nil
	}
	if err != nil {
		return &fs.PathError{Op: "open", Path: path, Err: err}
	}
	defer d.Close()
	// This catches a btrfs subvolume, and a mount that appeared after rmdir.
	if mounts.IsRoot(d) {
		return &MountError{path}
	}
	return r.empty(d, path)
}

// empty removes the entries of a directory, and returns the first error.
func (r remover) empty(d *os.File, path string) error {
	names, err := d.Readdirnames(-1)
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	for _, name := range names {
		err = cmp.Or(err, r.remove(int(d.Fd()), name, filepath.Join(path, name)))
	}
	return err
}

// shrink shortens a large file in steps. It is an optimization, so it ignores errors.
func (r remover) shrink(parent int, name string) {
	var st unix.Stat_t
	err := unix.Fstatat(parent, name, &st, unix.AT_SYMLINK_NOFOLLOW)
	if err != nil || st.Mode&unix.S_IFMT != unix.S_IFREG || st.Size <= sweepStep {
		return
	}
	f, err := openAt(parent, name, unix.O_WRONLY|unix.O_NONBLOCK)
	if err != nil {
		return
	}
	defer f.Close()
	for size := st.Size - sweepStep; size > 0; size -= sweepStep {
		// Each step checks again, because a backup may link the file meanwhile.
		if truncate(f, size) != nil || !backoff.Sleep(r.ctx, sweepPause) || r.pacer.Wait(r.ctx, stepCost) != nil {
			return
		}
	}
}

func unlink(parent int, name string, flags int) error {
	for {
		if err := unix.Unlinkat(parent, name, flags); err != unix.EINTR {
			return err
		}
	}
}

func openAt(parent int, name string, flags int) (*os.File, error) {
	for {
		fd, err := unix.Openat(parent, name, flags|unix.O_NOFOLLOW|unix.O_CLOEXEC, 0)
		if err == nil {
			return os.NewFile(uintptr(fd), name), nil
		}
		if err != unix.EINTR {
			return nil, err
		}
	}
}
