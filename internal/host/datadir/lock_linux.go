package datadir

import "golang.org/x/sys/unix"

// setLock locks for the open file, so that the process keeps the lock when it closes the same file opened another time.
const setLock = unix.F_OFD_SETLK
