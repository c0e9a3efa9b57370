//go:build !linux

package fstree

// Prefetch does nothing on this platform.
func (d *Dir) Prefetch(string, int64) {}
