//go:build !linux

package fstree

// Prefetch does nothing on this platform.
func (d *Dir) Prefetch(string, int64) {}

// Cached returns false, because this platform cannot tell whether a file is in the page cache.
func (d *Dir) Cached(string) bool { return false }
