package mounts

import (
	"fmt"
	"os"
	"strings"

	"golang.org/x/sys/unix"
)

// BtrfsCompresses reports whether Btrfs compresses what is written to an open file, because of the file's flags or an
// option of its mount. Finding the mount needs Linux 5.8.
func BtrfsCompresses(f *os.File) bool {
	const compress, noCopyOnWrite = 0x4, 0x800000 // FS_COMPR_FL, FS_NOCOW_FL
	fd := int(f.Fd())
	var fs unix.Statfs_t
	if unix.Fstatfs(fd, &fs) != nil || uint32(fs.Type) != unix.BTRFS_SUPER_MAGIC {
		return false
	}
	if flags, err := unix.IoctlGetUint32(fd, unix.FS_IOC_GETFLAGS); err == nil && flags&(compress|noCopyOnWrite) != 0 {
		return flags&compress != 0
	}
	var st unix.Statx_t
	if unix.Statx(fd, "", unix.AT_EMPTY_PATH, unix.STATX_MNT_ID, &st) != nil {
		return false
	}
	table, _ := os.ReadFile("/proc/self/mountinfo") // without the table, the mount counts as uncompressed
	for line := range strings.Lines(string(table)) {
		if strings.HasPrefix(line, fmt.Sprint(st.Mnt_id, " ")) {
			// The last field has the file system's options. The kernel omits "compress" if it is off.
			return strings.Contains(line[strings.LastIndexByte(line, ' '):], ",compress")
		}
	}
	return false
}
