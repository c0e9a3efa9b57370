package directory

import "golang.org/x/sys/unix"

// isMountPoint also detects bind mounts, on Linux 5.8 and later.
func isMountPoint(dir string) bool {
	var st unix.Statx_t
	err := unix.Statx(unix.AT_FDCWD, dir, unix.AT_SYMLINK_NOFOLLOW, unix.STATX_TYPE, &st)
	if err != nil || st.Attributes_mask&unix.STATX_ATTR_MOUNT_ROOT == 0 {
		return onOwnDevice(dir)
	}
	return st.Attributes&unix.STATX_ATTR_MOUNT_ROOT != 0
}
