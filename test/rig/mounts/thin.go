package mounts

import (
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
	"testing"

	"github.com/naradctl/naradctl-plane/test/rig/need"
)

// Thin is ext4 on a thin-provisioned loop device. While the backing store is full, writes to unallocated blocks fail
// below the kernel's page cache, as on a failing disk.
type Thin struct {
	// Dir is where it is mounted.
	Dir string
	// Small is the backing store.
	*Small
	device string
}

const (
	thinBackingSize = 192 << 20
	thinSize        = 1 << 30
)

// NewThin creates a Thin and mounts it until the test ends, when no file in it may be open. It needs root, loop devices
// and mkfs.ext4.
func NewThin(t testing.TB) *Thin {
	t.Helper()
	pool, err := newSmall(t, thinBackingSize)
	thin := &Thin{Dir: t.TempDir(), Small: pool}
	if err == nil {
		err = thin.mount()
	}
	need.Available(t, "ext4 on a loop device", err)
	return thin
}

func (t *Thin) mount() error {
	image := filepath.Join(t.Small.Dir, "disk")
	f, err := os.Create(image)
	if err != nil {
		return err
	}
	if err := errors.Join(f.Truncate(thinSize), f.Close()); err != nil {
		return err
	}
	// Disable the journal, because a failed journal write would make the file system refuse everything.
	if _, err := run("mkfs.ext4", "-q", "-O", "^has_journal", "-E", "lazy_itable_init=0", image); err != nil {
		return err
	}
	if t.device, err = run("losetup", "-f", "--show", image); err != nil {
		return err
	}
	err = syscall.Mount(t.device, t.Dir, "ext4", 0, "")
	t.t.Cleanup(func() {
		_, free := run("losetup", "-d", t.device)
		if err == nil {
			free = errors.Join(syscall.Unmount(t.Dir, 0), free)
		}
		if free != nil {
			t.t.Errorf("unmount %s: %v", t.Dir, free)
		}
	})
	return err
}

func run(name string, args ...string) (string, error) {
	out, err := exec.Command(name, args...).CombinedOutput()
	if err != nil {
		err = fmt.Errorf("%s: %w: %s", name, err, out)
	}
	return strings.TrimSpace(string(out)), err
}

// PowerCut drops the page cache by remounting. No file may be open.
func (t *Thin) PowerCut() {
	t.t.Helper()
	if err := errors.Join(syscall.Unmount(t.Dir, 0), syscall.Mount(t.device, t.Dir, "ext4", 0, "")); err != nil {
		t.t.Fatal(err)
	}
}
