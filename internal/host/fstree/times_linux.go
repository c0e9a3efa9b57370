package fstree

import (
	"fmt"

	"golang.org/x/sys/unix"
)

const zfsMagic = 0x2fc12fc1

// UntimedFileSystem returns the name of the file system at path if a file's contents can change there while its times
// do not, and "" otherwise.
//
// Times are reliable where an fsync write-protects mapped pages and the next write fault updates the times. tmpfs never
// writes pages back, network and FUSE file systems cache attributes, and an overlay may be backed by any of them.
func UntimedFileSystem(path string) (string, error) {
	var st unix.Statfs_t
	if err := workingDir.do("statfs", path, func() error { return unix.Statfs(path, &st) }); err != nil {
		return "", err
	}
	switch uint32(st.Type) {
	case unix.EXT4_SUPER_MAGIC, unix.XFS_SUPER_MAGIC, unix.BTRFS_SUPER_MAGIC, unix.F2FS_SUPER_MAGIC, zfsMagic:
		return "", nil
	case unix.TMPFS_MAGIC:
		return "tmpfs", nil
	case unix.OVERLAYFS_SUPER_MAGIC:
		return "overlayfs", nil
	case unix.NFS_SUPER_MAGIC:
		return "NFS", nil
	case unix.FUSE_SUPER_MAGIC:
		return "FUSE", nil
	}
	return fmt.Sprintf("file system type %#x", uint32(st.Type)), nil
}

// BirthTime returns when an open file's inode was allocated, or the zero Time if the file system does not record that.
func BirthTime(f Descriptor) Time {
	var st unix.Statx_t
	err := unix.Statx(int(f.Fd()), "", unix.AT_EMPTY_PATH, unix.STATX_BTIME, &st)
	if err != nil || st.Mask&unix.STATX_BTIME == 0 || st.Btime.Sec == 0 {
		return Time{}
	}
	return TimeOf(st.Btime.Sec, int64(st.Btime.Nsec))
}

// StartWriteback asks the kernel to start writing a range of a file, without waiting. It is only a hint, and leaves any
// error to the next sync.
func (d *Dir) StartWriteback(path string, off, n int64) {
	if f, err := d.OpenFile(path, unix.O_RDONLY); err == nil {
		_ = unix.SyncFileRange(int(f.Fd()), off, n, unix.SYNC_FILE_RANGE_WRITE)
		_ = f.Close() // nothing was written through it
	}
}
