package mounts

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"sync"
	"syscall"
	"testing"

	"github.com/naradctl/naradctl-plane/test/rig/need"
)

// Ext4 is a journaled file system of 2,000 inodes on a loop device.
type Ext4 struct {
	*Small
	image string
}

// NewExt4 mounts a file system of 256 MiB until the test ends. It needs root, loop devices and mkfs.ext4.
func NewExt4(t testing.TB) *Ext4 {
	t.Helper()
	return NewExt4In(t, t.TempDir(), 256<<20)
}

// NewExt4In is NewExt4 with a size in bytes, and with its sparse image in imageDir.
func NewExt4In(t testing.TB, imageDir string, size int64) *Ext4 {
	t.Helper()
	d := &Ext4{Small: &Small{t.TempDir(), t}, image: filepath.Join(imageDir, "disk")}
	_, err := run("mkfs.ext4", "-q", "-m", "0", "-N", "2000", d.image, fmt.Sprint(size>>10, "K"))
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

// Freeze blocks every write until thaw is called or the test ends. A blocked process cannot be killed, so call Freeze
// after registering the cleanups that stop processes.
func (d *Ext4) Freeze() (thaw func()) {
	d.must(run("fsfreeze", "--freeze", d.Dir))
	thaw = sync.OnceFunc(func() { d.must(run("fsfreeze", "--unfreeze", d.Dir)) })
	d.t.Cleanup(thaw)
	return thaw
}

// Allocate is Fill for a large file system: it reserves most blocks without writing them.
func (d *Ext4) Allocate() {
	_, _ = run("fallocate", "--length", "1T", d.ballast()) // ext4 keeps the blocks that it allocated before ENOSPC
	d.Fill()
}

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
