//go:build !linux

package fstree

import "runtime"

// UntimedFileSystem trusts the times of no file system outside Linux.
func UntimedFileSystem(string) (string, error) { return runtime.GOOS, nil }

// BirthTime is available on Linux only.
func BirthTime(Descriptor) Time { return Time{} }

// StartWriteback does nothing on this platform.
func (*Dir) StartWriteback(string, int64, int64) {}
