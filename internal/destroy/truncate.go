package destroy

import (
	"errors"
	"fmt"
	"io/fs"
	"os"

	"golang.org/x/sys/unix"

	"github.com/naradctl/naradctl-plane/internal/host/mounts"
)

// ErrShared is returned by Truncate for a file that is reachable under another name.
var ErrShared = errors.New("the file has another name")

// Create opens an empty file for writing, like O_CREATE|O_TRUNC. If the path is a symbolic link or has another name, a
// new file replaces it.
func Create(path string, perm fs.FileMode, why Evidence) (*os.File, error) {
	if err := why.Check(path); err != nil {
		return nil, err
	}
	f, err := os.OpenFile(path, os.O_WRONLY|os.O_CREATE|unix.O_NOFOLLOW|unix.O_NONBLOCK, perm)
	if err == nil {
		if err = truncate(f, 0); err == nil {
			return f, nil
		}
		err = errors.Join(err, f.Close())
	}
	if !errors.Is(err, ErrShared) && !errors.Is(err, unix.ELOOP) {
		return nil, err
	}
	if err := os.Remove(path); err != nil {
		return nil, err
	}
	return os.OpenFile(path, os.O_WRONLY|os.O_CREATE|os.O_EXCL, perm)
}

// Truncate sets the length of f, which must have been opened with O_NOFOLLOW. A hard-linked or bind-mounted file can
// only be extended; otherwise Truncate returns ErrShared.
func Truncate(f *os.File, size int64, why Evidence) error {
	if err := why.Check(f.Name()); err != nil {
		return err
	}
	return truncate(f, size)
}

func truncate(f *os.File, size int64) error {
	var st unix.Stat_t
	if err := unix.Fstat(int(f.Fd()), &st); err != nil {
		return &fs.PathError{Op: "stat", Path: f.Name(), Err: err}
	}
	if size <= st.Size && (st.Nlink > 1 || mounts.IsRoot(f)) {
		return fmt.Errorf("truncate %s: %w", f.Name(), ErrShared)
	}
	return f.Truncate(size)
}
