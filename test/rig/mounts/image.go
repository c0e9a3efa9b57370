package mounts

import (
	"path/filepath"
	"syscall"
	"testing"

	"github.com/naradctl/naradctl-plane/test/rig/need"
)

// NewImage mounts a file system of 2 GiB, such as "xfs" or "btrfs", until the test ends, and returns its directory. It
// needs root, loop devices and the file system's mkfs.
func NewImage(t testing.TB, fileSystem, options string) (dir string) {
	t.Helper()
	dir = t.TempDir()
	_, err := run("sh", "-ec", `truncate -s 2G "$0"; "mkfs.$1" -q "$0"; mount -o "loop,$2" "$0" "$3"`,
		filepath.Join(t.TempDir(), "disk"), fileSystem, options, dir)
	need.Available(t, "the file system "+fileSystem, err)
	t.Cleanup(func() {
		if err := syscall.Unmount(dir, syscall.MNT_DETACH); err != nil {
			t.Errorf("unmount %s: %v", dir, err)
		}
	})
	return dir
}
