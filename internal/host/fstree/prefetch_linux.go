package fstree

import "golang.org/x/sys/unix"

// Prefetch starts reading the first n bytes of a regular file into the page cache. It is best effort.
func (d *Dir) Prefetch(path string, n int64) {
	if f, _, err := d.OpenRegular(path); err == nil {
		_ = unix.Fadvise(f.fd, 0, n, unix.FADV_WILLNEED)
		_ = f.Close()
	}
}
