package destroy

import (
	"errors"
	"fmt"
	"io"
	"os"

	"github.com/cockroachdb/pebble/v2/vfs"
	"golang.org/x/sys/unix"
)

// FS applies this package's evidence checks to a Pebble file system, which is either real, or simulated without mounts
// and links.
type FS struct{ fs vfs.FS }

// On wraps fs in an FS.
func On(fs vfs.FS) FS { return FS{fs} }

// Remove removes a file or an empty directory.
func (g FS) Remove(path string, why Evidence) error {
	if err := why.Check(path); err != nil {
		return err
	}
	return g.fs.Remove(path)
}

// RemoveAll is like the function RemoveAll.
func (g FS) RemoveAll(path string, why Evidence) error {
	if g.fs == vfs.Default {
		return RemoveAll(path, why)
	}
	if err := why.Check(path); err != nil {
		return err
	}
	if err := g.fs.RemoveAll(path); !errors.Is(err, os.ErrNotExist) {
		return err
	}
	return nil
}

// Trash renames a file or directory to a path that will be swept. It does not sync. It refuses a directory that
// contains a mount.
func (g FS) Trash(path, trash string, why Evidence) error {
	if g.fs == vfs.Default {
		return Trash(path, trash, why)
	}
	if err := why.Check(path); err != nil {
		return err
	}
	return g.fs.Rename(path, trash)
}

// Create creates an empty file. Pebble unlinks an existing file instead of truncating it.
func (g FS) Create(path string, why Evidence) (vfs.File, error) {
	if err := why.Check(path); err != nil {
		return nil, err
	}
	return g.fs.Create(path, vfs.WriteCategoryUnspecified)
}

// Truncate durably shortens a file that is not open for writing. If the file is a link or has another name, or the
// file system cannot truncate, a shorter copy replaces it.
func (g FS) Truncate(path string, size int64, why Evidence) error {
	if err := why.Check(path); err != nil {
		return err
	}
	if g.fs == vfs.Default {
		err := truncateInPlace(path, size)
		if !errors.Is(err, ErrShared) && !errors.Is(err, unix.ELOOP) {
			return err
		}
	}
	if err := g.replaceWithPrefix(path, size); err != nil {
		return fmt.Errorf("truncate: %w", err)
	}
	return nil
}

func truncateInPlace(path string, size int64) error {
	f, err := os.OpenFile(path, os.O_WRONLY|unix.O_NOFOLLOW, 0)
	if err != nil {
		return err
	}
	if err = truncate(f, size); err == nil {
		err = f.Sync()
	}
	return errors.Join(err, f.Close())
}

func (g FS) replaceWithPrefix(path string, size int64) (err error) {
	f, err := g.fs.OpenReadWrite(path, vfs.WriteCategoryUnspecified)
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, f.Close()) }()
	tmp := path + ".tmp"
	prefix, err := g.fs.Create(tmp, vfs.WriteCategoryUnspecified)
	if err != nil {
		return err
	}
	if _, err = io.Copy(prefix, io.NewSectionReader(f, 0, size)); err == nil {
		err = prefix.Sync()
	}
	if err = errors.Join(err, prefix.Close()); err != nil {
		return errors.Join(err, g.fs.Remove(tmp))
	}
	if err := g.fs.Rename(tmp, path); err != nil {
		return err
	}
	dir, err := g.fs.OpenDir(g.fs.PathDir(path))
	if err != nil {
		return err
	}
	return errors.Join(dir.Sync(), dir.Close())
}
