package fstree

import (
	"math"
	"unsafe"

	"golang.org/x/sys/unix"
)

// fiemap is struct fiemap of linux/fiemap.h, followed by its extents.
type fiemap struct {
	start, length           uint64
	flags, mapped, count, _ uint32
	extents                 [256]struct {
		logical, physical, length uint64
		_                         [2]uint64
		flags                     uint32
		_                         [3]uint32
	}
}

// allocatedRanges returns a file's extents, with adjacent ones merged. Unlike SEEK_DATA, FS_IOC_FIEMAP includes those
// that fallocate has reserved.
func allocatedRanges(f Descriptor) (ranges []Range, _ error) {
	const ioctlFiemap, lastExtent = 0xC020660B, 0x1
	m := new(fiemap)
	for {
		m.length, m.count = math.MaxInt64-m.start, uint32(len(m.extents))
		if _, _, errno := unix.Syscall(unix.SYS_IOCTL, f.Fd(), ioctlFiemap, uintptr(unsafe.Pointer(m))); errno != 0 {
			return nil, errno
		}
		for _, e := range m.extents[:m.mapped] {
			from, to := int64(e.logical), int64(e.logical+e.length)
			if n := len(ranges); n > 0 && ranges[n-1].To >= from {
				ranges[n-1].To = max(ranges[n-1].To, to)
			} else {
				ranges = append(ranges, Range{from, to})
			}
			m.start = uint64(to)
		}
		if m.mapped == 0 || m.extents[m.mapped-1].flags&lastExtent != 0 {
			return ranges, nil
		}
	}
}

// fsxattr is struct fsxattr of linux/fs.h.
type fsxattr struct {
	flags uint32
	_     [6]uint32
}

// tailIsSpeculative reports whether any space beyond the end of a file is the file system's own temporary reserve. XFS
// sets such space aside behind a growing file, and frees it later unless a program has called fallocate on the file.
func tailIsSpeculative(f Descriptor) bool {
	const ioctlGetAttributes, preallocated = 0x801C581F, 0x2 // FS_IOC_FSGETXATTR, FS_XFLAG_PREALLOC
	var fs unix.Statfs_t
	if unix.Fstatfs(int(f.Fd()), &fs) != nil || fs.Type != unix.XFS_SUPER_MAGIC {
		return false
	}
	var attributes fsxattr
	_, _, errno := unix.Syscall(unix.SYS_IOCTL, f.Fd(), ioctlGetAttributes, uintptr(unsafe.Pointer(&attributes)))
	return errno == 0 && attributes.flags&preallocated == 0
}
