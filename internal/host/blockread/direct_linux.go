package blockread

import "golang.org/x/sys/unix"

// startDirect makes a descriptor's reads bypass the page cache, and reports whether they must now be aligned.
func startDirect(fd uintptr) bool {
	flags, err := unix.FcntlInt(fd, unix.F_GETFL, 0)
	if err == nil {
		_, err = unix.FcntlInt(fd, unix.F_SETFL, flags|unix.O_DIRECT)
	}
	if err != nil {
		stopDirect(fd)
	}
	return err == nil
}

// stopDirect is the fallback for a file system without direct I/O. It evicts the folios that have failed, and disables
// read-ahead, so that the kernel caches single pages. Without these hints, reads merely fail more widely.
func stopDirect(fd uintptr) {
	if flags, err := unix.FcntlInt(fd, unix.F_GETFL, 0); err == nil {
		_, _ = unix.FcntlInt(fd, unix.F_SETFL, flags&^unix.O_DIRECT)
	}
	_ = unix.Fadvise(int(fd), 0, 0, unix.FADV_RANDOM)
	_ = unix.Fadvise(int(fd), 0, 0, unix.FADV_DONTNEED)
}
