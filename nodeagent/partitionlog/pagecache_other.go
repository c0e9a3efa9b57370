//go:build !linux

package partitionlog

import "github.com/cockroachdb/pebble/v2/vfs"

// startWriteback does nothing on this platform.
func startWriteback(vfs.File, int64, int64) {}

// awaitWriteback does nothing on this platform.
func awaitWriteback(vfs.File, int64, int64) error { return nil }

// dropCached does nothing on this platform.
func dropCached(vfs.File) {}
