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

// Create creates an empty file for writing. It unlinks an existing file instead of truncating it, so that a link's
// target and the file's other names keep their contents.
func Create(path string, perm fs.FileMode, why Evidence) (*os.File, error) {
	if err := why.Check(path); err != nil {
		return nil, err
	}
	const flags = os.O_WRONLY | os.O_CREATE | os.O_EXCL
	f, err := os.OpenFile(path, flags, perm)
	if !errors.Is(err, fs.ErrExist) {
		return f, err
	}
	if err := unlink(unix.AT_FDCWD, path, 0); err != nil && err != unix.ENOENT {
		return nil, &fs.PathError{Op: "replace", Path: path, Err: err}
	}
	return os.OpenFile(path, flags, perm)
}

// Truncate sets the length of a file that was opened with O_NOFOLLOW. It refuses to shorten a hard-linked or
// bind-mounted file.
func Truncate(f *os.File, size int64, why Evidence) error {
	if err := why.Check(f.Name()); err != nil {
		return err
	}
	var st unix.Stat_t
	if err := unix.Fstat(int(f.Fd()), &st); err != nil {
		return &fs.PathError{Op: "stat", Path: f.Name(), Err: err}
	}
	if size < st.Size && (st.Nlink > 1 || mounts.IsRoot(f)) {
		return fmt.Errorf("truncate %s: %w", f.Name(), ErrShared)
	}
	return f.Truncate(size)
}
