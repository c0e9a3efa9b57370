//go:build !linux

// Package openfiles finds the processes that can modify a directory's files. It requires Linux.
package openfiles

import "errors"

// Use is a file that a process can change.
type Use struct{}

// String says it in a sentence's end.
func (Use) String() string { return "" }

// Writers can't tell.
func Writers(string, func(path string, isDir bool) bool) ([]Use, error) {
	return nil, errors.New("finding open files requires Linux")
}

// WritersAmong always fails, like Writers.
func WritersAmong(dir string, _ []string) ([]Use, error) { return Writers(dir, nil) }
