package mounts

import "golang.org/x/sys/unix"

// mountRoot asks the kernel whether path, or fd itself if path is empty, is the root of a mount. The call uses cached
// attributes, to avoid blocking on an unreachable NFS server. known is false if the call fails, or the kernel is too
// old to tell.
func mountRoot(fd int, path string) (root, known bool) {
	const flags = unix.AT_SYMLINK_NOFOLLOW | unix.AT_NO_AUTOMOUNT | unix.AT_EMPTY_PATH | unix.AT_STATX_DONT_SYNC
	var st unix.Statx_t
	if unix.Statx(fd, path, flags, unix.STATX_TYPE, &st) != nil {
		return false, false
	}
	return st.Attributes&unix.STATX_ATTR_MOUNT_ROOT != 0, st.Attributes_mask&unix.STATX_ATTR_MOUNT_ROOT != 0
}
