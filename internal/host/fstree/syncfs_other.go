//go:build !linux

package fstree

import (
	"errors"
	"os"
)

// SyncFS is available on Linux only.
func SyncFS(*os.File) error { return errors.ErrUnsupported }
