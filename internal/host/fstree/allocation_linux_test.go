package fstree

import (
	"os"
	"path/filepath"
	"slices"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/naradctl/naradctl-plane/test/rig/must"
)

// The data is shorter than any range that an Allocation lists, and is not synced at first.
func TestUnallocatedReturnsOnlyHoles(t *testing.T) {
	t.Run("on disk", func(t *testing.T) {
		f, err := os.Create(filepath.Join(t.TempDir(), "sparse"))
		must.OK(t, err)
		checkUnallocated(t, f)
	})
	t.Run("without FIEMAP", func(t *testing.T) {
		fd, err := unix.MemfdCreate("sparse", unix.MFD_CLOEXEC)
		must.OK(t, err)
		checkUnallocated(t, os.NewFile(uintptr(fd), "sparse"))
	})
}

func checkUnallocated(t *testing.T, f *os.File) {
	const mib = 1 << 20
	defer f.Close()
	data := []int64{0, 8 * mib, 16 * mib}
	for _, at := range data {
		_, err := f.WriteAt([]byte("x"), at)
		must.OK(t, err)
	}
	for range 2 {
		got := Unallocated(f, 16*mib+1, []Range{{0, 13 * mib}, {15 * mib, 24 * mib}})
		for at, want := range map[int64]bool{
			data[0]: false, data[1]: false, data[2]: false, 13 * mib: false, 15*mib - 1: false, 24 * mib: false,
			8*mib - 1: true, 13*mib - 1: true, 15 * mib: true, 24*mib - 1: true,
		} {
			if slices.ContainsFunc(got, func(r Range) bool { return r.From <= at && at < r.To }) != want {
				t.Errorf("got %v; want offset %d included: %t", got, at, want)
			}
		}
		must.OK(t, f.Sync())
	}
}
