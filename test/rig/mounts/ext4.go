package mounts

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"syscall"
	"testing"

	"github.com/naradctl/naradctl-plane/test/rig/need"
)

// Ext4 is a journaled file system of 256 MiB and 2,000 inodes on a loop device.
type Ext4 struct {
	*Small
	image string
}

// NewExt4 mounts one until the test ends. It needs root, loop devices and mkfs.ext4.
func NewExt4(t testing.TB) *Ext4 {
	t.Helper()
	d := &Ext4{Small: &Small{t.TempDir(), t}, image: filepath.Join(t.TempDir(), "disk")}
	_, err := run("mkfs.ext4", "-q", "-m", "0", "-N", "2000", d.image, "256M")
	if err == nil {
		_, err = run("mount", "-o", "loop,errors=remount-ro", d.image, d.Dir)
	}
	need.Available(t, "an ext4 file system", err)
	t.Cleanup(func() { _ = syscall.Unmount(d.Dir, syscall.MNT_DETACH) }) // the test may have left it unmounted
	return d
}

func (d *Ext4) must(_ string, err error) {
	d.t.Helper()
	if err != nil {
		d.t.Fatal(err)
	}
}

// Abort makes the file system read-only, as the kernel does after an error.
func (d *Ext4) Abort() { d.must(run("mount", "-o", "remount,abort", d.Dir)) }

// Unmount leaves an empty mount point. No file may be open.
func (d *Ext4) Unmount() { d.must(run("umount", d.Dir)) }

// Mount undoes Unmount.
func (d *Ext4) Mount() { d.must(run("mount", "-o", "loop,errors=remount-ro", d.image, d.Dir)) }

// ExhaustInodes creates empty files until no inode is left, and returns their directory.
func (d *Ext4) ExhaustInodes() (dir string) {
	dir = filepath.Join(d.Dir, "sessions")
	err := os.Mkdir(dir, 0o700)
	for i := 0; err == nil; i++ {
		err = os.WriteFile(filepath.Join(dir, fmt.Sprint(i)), nil, 0o600)
	}
	if !errors.Is(err, syscall.ENOSPC) {
		d.t.Fatal(err)
	}
	return dir
}
