package fstree

import "golang.org/x/sys/unix"

// Prefetch starts reading the first n bytes of a regular file into the page cache. It is best effort.
func (d *Dir) Prefetch(path string, n int64) {
	if f, _, err := d.OpenRegular(path); err == nil {
		_ = unix.Fadvise(f.fd, 0, n, unix.FADV_WILLNEED)
		_ = f.Close()
	}
}

// Cached reports whether the start of a regular file can be read without waiting for the disk. It returns false if the
// file system cannot tell.
func (d *Dir) Cached(path string) bool {
	f, _, err := d.OpenRegular(path)
	if err != nil {
		return false
	}
	defer f.Close()
	n, err := unix.Preadv2(f.fd, [][]byte{{0}}, 0, unix.RWF_NOWAIT)
	return err == nil && n > 0
}
