package blockread

import "golang.org/x/sys/unix"

// startDirect disables caching and read-ahead for a descriptor. Its reads need no alignment. Without these hints, reads
// merely fail more widely.
func startDirect(fd uintptr) bool {
	_, _ = unix.FcntlInt(fd, unix.F_NOCACHE, 1)
	_, _ = unix.FcntlInt(fd, unix.F_RDAHEAD, 0)
	return false
}

// stopDirect does nothing on this platform.
func stopDirect(uintptr) {}
