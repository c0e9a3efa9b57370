package treeaudit

import "golang.org/x/sys/unix"

// dropCache evicts a file's clean pages. It is best effort.
func dropCache(fd int) { _ = unix.Fadvise(fd, 0, 0, unix.FADV_DONTNEED) }

// Now returns a time that separates the earlier change times of dir's file system from the later ones, in Unix
// nanoseconds, or zero if that fails. It changes an unnamed file until the clock advances, which is immediate since
// Linux 6.13 and takes up to one timer tick before.
func Now(dir string) int64 {
	fd, err := unix.Open(dir, unix.O_TMPFILE|unix.O_WRONLY|unix.O_CLOEXEC, 0o600)
	if err != nil {
		return 0
	}
	defer unix.Close(fd)
	var created, changed unix.Stat_t
	if unix.Fstat(fd, &created) != nil {
		return 0
	}
	const attempts = 5000 // longer than a tick, but a file system with whole seconds must not prolong a freeze
	for range attempts {
		if unix.Fchmod(fd, 0o600) != nil || unix.Fstat(fd, &changed) != nil || changed.Ctim != created.Ctim {
			break
		}
	}
	return created.Ctim.Nano()
}
