//go:build !linux

package destroy

import (
	"errors"
	"os"
)

// Allocate returns errors.ErrUnsupported.
func Allocate(*os.File, int64, int64) error { return errors.ErrUnsupported }
