package mounts

import (
	"bytes"
	"os"
	"path/filepath"
	"syscall"
	"testing"

	"github.com/naradctl/naradctl-plane/test/rig/need"
)

// NewImage mounts a file system of 2 GiB, such as "xfs" or "btrfs", until the test ends, and returns its directory. It
// needs root, loop devices and the file system's mkfs. Some distributions' kernels omit these file systems, so the test
// is then skipped even in the full suite.
func NewImage(t testing.TB, fileSystem, options string) (dir string) {
	t.Helper()
	dir = t.TempDir()
	_, err := run("sh", "-ec", `truncate -s 2G "$0"; "mkfs.$1" -q "$0"; mount -o "loop,$2" "$0" "$3"`,
		filepath.Join(t.TempDir(), "disk"), fileSystem, options, dir)
	known, _ := os.ReadFile("/proc/filesystems") // the attempt has loaded the module, if there is one
	if err != nil && !bytes.Contains(known, []byte("\t"+fileSystem+"\n")) {
		t.Skipf("this kernel lacks %s", fileSystem)
	}
	need.Available(t, "the file system "+fileSystem, err)
	t.Cleanup(func() {
		if err := syscall.Unmount(dir, syscall.MNT_DETACH); err != nil {
			t.Errorf("unmount %s: %v", dir, err)
		}
	})
	return dir
}
