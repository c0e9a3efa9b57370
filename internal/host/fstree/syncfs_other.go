//go:build !linux

package fstree

import (
	"errors"
)

// SyncFS is available on Linux only.
func (d *Dir) SyncFS() error { return errors.ErrUnsupported }
