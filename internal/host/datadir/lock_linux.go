package datadir

import "golang.org/x/sys/unix"

// setLock takes an open file description lock. A classic POSIX lock would be released when the process closes any other
// descriptor of the file.
const setLock = unix.F_OFD_SETLK
