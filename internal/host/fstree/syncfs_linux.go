package fstree

import (
	"errors"
	"fmt"
	"os"

	"golang.org/x/sys/unix"
)

// SyncFS makes every file on the file system of d durable, and reports writeback errors since d was opened. It
// returns errors.ErrUnsupported where that is weaker than an fsync of each file: syncfs can miss I/O errors
// before Linux 5.17, and FUSE and network file systems may not implement it.
func (d *Dir) SyncFS() error {
	var st unix.Statfs_t
	if err := unix.Fstatfs(d.fd, &st); err != nil {
		return os.NewSyscallError("fstatfs", err)
	}
	switch uint32(st.Type) {
	case unix.EXT4_SUPER_MAGIC, unix.XFS_SUPER_MAGIC, unix.BTRFS_SUPER_MAGIC:
		if kernelAtLeast(5, 17) {
			return os.NewSyscallError("syncfs", unix.Syncfs(d.fd))
		}
	}
	return errors.ErrUnsupported
}

func kernelAtLeast(wantMajor, wantMinor int) bool {
	var name unix.Utsname
	if unix.Uname(&name) != nil {
		return false
	}
	var major, minor int
	_, err := fmt.Sscanf(unix.ByteSliceToString(name.Release[:]), "%d.%d", &major, &minor)
	return err == nil && (major > wantMajor || major == wantMajor && minor >= wantMinor)
}
