package diskspace

import (
	"os"

	"golang.org/x/sys/unix"
)

// createUnnamed creates a file on the disk of dir that has no directory entry and disappears when it is closed.
func createUnnamed(dir string) (*os.File, error) {
	return os.OpenFile(dir, unix.O_TMPFILE|os.O_WRONLY|os.O_EXCL, 0o600)
}
