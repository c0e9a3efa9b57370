package blockread

import (
	"bytes"
	"io"
	"math/rand/v2"
	"slices"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/naradctl/naradctl-plane/test/rig/memdisk"
	"github.com/naradctl/naradctl-plane/test/rig/must"
)

const (
	name = "file"
	size = 200*blockSize + 700
)

func write(t *testing.T, fs vfs.FS, n int) []byte {
	t.Helper()
	content := make([]byte, n)
	_, _ = rand.NewChaCha8([32]byte{}).Read(content)
	f := must.Get(fs.Create(name, vfs.WriteCategoryUnspecified))
	must.Get(f.Write(bytes.Clone(content)))
	must.OK(t, f.Close())
	return content
}

// wantUnreadable reads the file in unaligned pieces, and checks all other bytes.
func wantUnreadable(t *testing.T, fs *FS, content []byte, want Ranges) {
	t.Helper()
	f := must.Get(fs.Open(name))
	defer f.Close()
	var got []byte
	var unreadable Ranges
	for b := make([]byte, 70_001); len(got) < len(content); {
		n, bad, err := ReadZeroFilled(t.Context(), f, b, int64(len(got)))
		if (err == io.EOF) != (n < len(b)) || err != nil && err != io.EOF || n == 0 {
			t.Fatalf("read at %d: %d bytes, %v", len(got), n, err)
		}
		got = append(got, b[:n]...)
		unreadable.Add(bad)
	}
	content = bytes.Clone(content)
	for _, r := range want {
		clear(content[r.From:r.To])
	}
	if !slices.Equal(unreadable, want) || !bytes.Equal(got, content) {
		t.Fatalf("unreadable: %v, want %v; the other bytes are equal: %v", unreadable, want, bytes.Equal(got, content))
	}
}

func TestOnlyBadSectorsFailAndAreRemembered(t *testing.T) {
	for what, bad := range map[string]Ranges{
		"first block":      {{0, blockSize}},
		"last block":       {{200 * blockSize, size}},
		"last sector":      {{200*blockSize + sectorSize, size}},
		"adjacent blocks":  {{63 * blockSize, 66 * blockSize}},
		"separate blocks":  {{blockSize, 2 * blockSize}, {3 * blockSize, 4 * blockSize}},
		"separate sectors": {{sectorSize, 2 * sectorSize}, {5 * sectorSize, 6 * sectorSize}},
		"across blocks":    {{blockSize - sectorSize, blockSize + sectorSize}},
	} {
		t.Run(what, func(t *testing.T) {
			disk := memdisk.NewFailing(vfs.NewMem())
			fs, content, blocks := New(disk), write(t, disk, size), 0
			for _, r := range bad {
				disk.Spoil(name, r.From, r.To-r.From)
				r = r.aligned(blockSize)
				blocks += int(r.To-r.From) / blockSize
			}
			wantUnreadable(t, fs, content, bad)
			found := disk.FailedReads()
			wantUnreadable(t, fs, content, bad)
			if found > 1+4*blocks || disk.FailedReads() > found {
				t.Errorf("%d failed reads, and %d after reading again", found, disk.FailedReads())
			}
			if fs.Retry(t.Context(), name) || disk.FailedReads() == found || disk.FailedReads() > found+2*blocks {
				t.Errorf("the retry recovered something, or had %d failed reads", disk.FailedReads()-found)
			}
			wantUnreadable(t, fs, content, bad)
			disk.Heal()
			if !fs.Retry(t.Context(), name) || fs.HasFailed(name) {
				t.Error("the retry did not notice the recovery")
			}
			wantUnreadable(t, fs, content, nil)
		})
	}
}

func TestRetryKeepsTheSectorsThatStillFail(t *testing.T) {
	disk := memdisk.NewFailing(vfs.NewMem())
	fs, content := New(disk), write(t, disk, size)
	disk.Spoil(name, 0, size)
	wantUnreadable(t, fs, content, Ranges{{0, size}})
	disk.Heal()
	disk.Spoil(name, 9*sectorSize, sectorSize)
	fs.Retry(t.Context(), name)
	wantUnreadable(t, fs, content, Ranges{{9 * sectorSize, 10 * sectorSize}})
}

func TestChangedFileIsReadAgain(t *testing.T) {
	disk := memdisk.NewFailing(vfs.NewMem())
	fs, content := New(disk), write(t, disk, size)
	disk.Spoil(name, 0, blockSize)
	wantUnreadable(t, fs, content, Ranges{{0, blockSize}})
	disk.Heal()
	wantUnreadable(t, fs, write(t, disk, size+1), nil)
}

func TestBackgroundRetriesBecomeRare(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		disk := memdisk.NewFailing(vfs.NewMem())
		fs, content := New(disk), write(t, disk, size)
		disk.Spoil(name, 0, blockSize)
		wantUnreadable(t, fs, content, Ranges{{0, blockSize}})
		var due []int
		for second := range 1000 {
			if fs.RetryIfDue(t.Context(), name) {
				due = append(due, second)
			}
			<-time.After(time.Second) // the bubble's clock is virtual
		}
		if want := []int{5, 25, 105, 425}; !slices.Equal(due, want) {
			t.Errorf("retried after %v seconds, want %v", due, want)
		}
	})
}

// largeSectors models direct reads from a device with sectors of 4 KiB, which reports bad ones as ENODATA.
type largeSectors struct{ vfs.FS }

func (fs largeSectors) Open(path string, _ ...vfs.OpenOption) (vfs.File, error) {
	f, err := fs.FS.Open(path)
	return largeSectorFile{f}, err
}

type largeSectorFile struct{ vfs.File }

func (f largeSectorFile) ReadAt(b []byte, at int64) (int, error) {
	if len(b) == sectorSize {
		return 0, syscall.EINVAL
	}
	n, err := f.File.ReadAt(b, at)
	if err == syscall.EIO {
		err = syscall.ENODATA
	}
	return n, err
}

func TestDeviceWithLargeSectors(t *testing.T) {
	disk := memdisk.NewFailing(vfs.NewMem())
	fs, content := New(largeSectors{disk}), write(t, disk, size)
	disk.Spoil(name, blockSize, 1)
	disk.Spoil(name, size-1, 1)
	bad := Ranges{{blockSize, 2 * blockSize}, {200 * blockSize, size}}
	wantUnreadable(t, fs, content, bad)
	fs.Retry(t.Context(), name)
	wantUnreadable(t, fs, content, bad)
}
