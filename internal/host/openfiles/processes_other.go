//go:build !linux

package openfiles

import "errors"

// Process is one that uses a directory.
type Process struct {
	PID  int
	Name string
	Unit string
}

// String names it.
func (Process) String() string { return "" }

// WorksIn can't tell.
func (Process) WorksIn(string) bool { return false }

// Names can't tell.
func (Process) Names(string) bool { return false }

// Processes can't tell.
func Processes(string) ([]Process, error) {
	return nil, errors.New("finding the processes that use a directory requires Linux")
}

// Servers can't tell.
func Servers(string) ([]Process, error) { return Processes("") }

// Runs can't tell.
func (Process) Runs() bool { return false }

// Idle is never certain on this platform.
func Idle(string) bool { return false }
