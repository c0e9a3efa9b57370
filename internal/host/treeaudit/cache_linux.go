package treeaudit

import "golang.org/x/sys/unix"

// dropCache evicts a file's clean pages. It is best effort.
func dropCache(fd int) { _ = unix.Fadvise(fd, 0, 0, unix.FADV_DONTNEED) }
