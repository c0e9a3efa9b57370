//go:build !linux

package fstree

import (
	"os"
	"runtime"
)

// UntimedFileSystem trusts the times of no file system outside Linux.
func UntimedFileSystem(string) (string, error) { return runtime.GOOS, nil }

// BirthTime is available on Linux only.
func BirthTime(*os.File) Time { return Time{} }

// DropCache is available on Linux only.
func DropCache(*os.File) {}
