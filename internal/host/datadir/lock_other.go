//go:build !linux

package datadir

import "golang.org/x/sys/unix"

const setLock = unix.F_SETLK
