package destroy

import (
	"io/fs"
	"os"

	"golang.org/x/sys/unix"
)

// Allocate reserves disk space for a range of a file, without changing the contents or the length. The function belongs
// here because other modes of fallocate delete data. The error may be errors.ErrUnsupported.
func Allocate(f *os.File, from, to int64) error {
	err := error(unix.EINTR)
	for err == unix.EINTR {
		err = unix.Fallocate(int(f.Fd()), unix.FALLOC_FL_KEEP_SIZE, from, to-from)
	}
	if err != nil {
		return &fs.PathError{Op: "allocate", Path: f.Name(), Err: err}
	}
	return nil
}
