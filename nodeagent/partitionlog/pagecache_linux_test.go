package partitionlog

import (
	"context"
	"os"
	"path/filepath"
	"testing"
	"unsafe"

	"golang.org/x/sys/unix"

	"github.com/naradctl/naradctl-plane/internal/cluster"
	"github.com/naradctl/naradctl-plane/test/rig/must"
	"github.com/naradctl/naradctl-plane/transfer/store"
)

// Verified staged files are evicted from the page cache, so that a large copy does not displace the records of served
// partitions.
func TestStagedFilesLeaveThePageCache(t *testing.T) {
	ctx := context.Background()
	// Use /var/tmp, because the default temporary directory may be a tmpfs, whose pages cannot be evicted.
	dir, err := os.MkdirTemp("/var/tmp", "staged-")
	must.OK(t, err)
	t.Cleanup(func() { _ = os.RemoveAll(dir) })
	s := openDisk(t, dir, nil)
	st, err := s.Stage(ctx, cluster.PartitionID{Topic: 7}, 9)
	must.OK(t, err)
	defer st.Close()
	const perFile = 100
	for _, base := range []cluster.Offset{0, perFile} {
		var frames []byte
		for i := range cluster.Offset(perFile) {
			frames = appendFrame(frames, base+i, &store.Record{Time: 1, Value: make([]byte, 10<<10)})
		}
		must.OK(t, st.Write(segmentName(base), 0, frames))
	}
	for _, f := range st.Files() {
		must.OK(t, st.SyncAndCompare(ctx, f))
	}
	if n := cachedPages(t, dir, segmentName(0)); n != 0 {
		t.Errorf("%d pages of a compared file are in the page cache, want none", n)
	}
	if n := cachedPages(t, dir, segmentName(perFile)); n == 0 {
		t.Error("no page of the newest file is in the page cache, which consumers will read")
	}
}

func cachedPages(t *testing.T, dir, name string) int {
	t.Helper()
	var path string
	err := filepath.WalkDir(dir, func(p string, d os.DirEntry, err error) error {
		if filepath.Base(p) == name {
			path = p
		}
		return err
	})
	must.OK(t, err)
	f, err := os.Open(path)
	must.OK(t, err)
	defer f.Close()
	fi, err := f.Stat()
	must.OK(t, err)
	b, err := unix.Mmap(int(f.Fd()), 0, int(fi.Size()), unix.PROT_READ, unix.MAP_SHARED)
	must.OK(t, err)
	defer func() { _ = unix.Munmap(b) }()
	resident := make([]byte, (len(b)+os.Getpagesize()-1)/os.Getpagesize())
	_, _, errno := unix.Syscall(unix.SYS_MINCORE, uintptr(unsafe.Pointer(&b[0])), uintptr(len(b)),
		uintptr(unsafe.Pointer(&resident[0])))
	if errno != 0 {
		t.Fatal(errno)
	}
	n := 0
	for _, r := range resident {
		n += int(r & 1)
	}
	return n
}
