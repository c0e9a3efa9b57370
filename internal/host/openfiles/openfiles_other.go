//go:build !linux

// Package openfiles tells which processes of the host can still change the files of a directory. It does so on Linux alone.
package openfiles

import "errors"

// Use is a file that a process can change.
type Use struct{}

// String says it in a sentence's end.
func (Use) String() string { return "" }

// Writers can't tell.
func Writers(string, func(path string, isDir bool) bool) ([]Use, error) {
	return nil, errors.New("only Linux tells which files are in use")
}
