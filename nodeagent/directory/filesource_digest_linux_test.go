package directory

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"runtime"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/zeebo/xxh3"
	"golang.org/x/sys/unix"

	"github.com/naradctl/naradctl-plane/driver"
	"github.com/naradctl/naradctl-plane/internal/cluster"
	"github.com/naradctl/naradctl-plane/internal/host/fstree"
	"github.com/naradctl/naradctl-plane/test/rig/eventually"
	"github.com/naradctl/naradctl-plane/test/rig/must"
	"github.com/naradctl/naradctl-plane/test/rig/need"
	"github.com/naradctl/naradctl-plane/transfer/store"
)

// patterned is notes with sealed and appended files.
type patterned struct{ *notes }

func (patterned) Files(context.Context, driver.Partition, time.Duration) (driver.Files, error) {
	return driver.Files{Sealed: []string{"*.snap"}, Appended: []string{"*.journal"}, Omitted: []string{"*.tmp"}}, nil
}

// servedIn returns a store in root that serves part, and the partition's directory.
func servedIn(t *testing.T, root string) (*Store, string) {
	t.Helper()
	s := open(t, root, patterned{newNotes()})
	must.OK(t, s.Create(part, topicID))
	must.OK(t, s.Open(part, 1))
	return s, filepath.Join(s.root.activeDir(part), dataName)
}

func randomBytes(n int) []byte {
	b := make([]byte, n)
	_, _ = rand.Read(b) // never fails
	return b
}

func awaitQuiet(t *testing.T) {
	since := time.Now()
	eventually.Holds(t, "the files are quiet", func() bool { return time.Since(since) > quietAge })
}

// awaitClockTick waits until a write gets a later timestamp than every earlier write.
func awaitClockTick(t *testing.T) {
	probe, since := filepath.Join(t.TempDir(), "probe"), time.Now()
	eventually.Holds(t, "the file system's clock has ticked", func() bool {
		must.OK(t, os.WriteFile(probe, []byte("x"), 0o600))
		return must.Get(os.Stat(probe)).ModTime().After(since)
	})
}

// listed returns a file of a new manifest.
func listed(t *testing.T, s *Store, path string) store.File {
	t.Helper()
	m, err := s.IncrementalManifest(part, nil)
	must.OK(t, err)
	i := slices.IndexFunc(m.Files, func(f store.File) bool { return f.Name == encodeName(path) })
	if i < 0 {
		t.Fatalf("the manifest lacks %s", path)
	}
	return m.Files[i]
}

func digestsOf(content []byte) (digests []uint64) {
	for block := range slices.Chunk(content, store.BlockSize) {
		digests = append(digests, xxh3.Hash(block))
	}
	return digests
}

// recreate deletes a file and creates an empty one, with the same inode number if the file system reuses it.
func recreate(t *testing.T, path string) {
	var old, next unix.Stat_t
	must.OK(t, errors.Join(unix.Stat(path, &old), os.Remove(path)))
	var spare string
	for i := 0; i < 300 && next.Ino != old.Ino; i++ {
		spare = fmt.Sprintf("%s.%d.tmp", path, i)
		must.OK(t, errors.Join(os.WriteFile(spare, nil, 0o600), unix.Stat(spare, &next)))
	}
	must.OK(t, os.Rename(spare, path))
}

func TestReplacedFilesGetNewDigests(t *testing.T) {
	const journalSize = maxTornTail + 4*store.BlockSize
	for name, c := range map[string]struct {
		path     string
		size     int
		recreate bool
		// The bytes in [from, to) are new.
		from, to int
	}{
		"sealed, recreated":   {"a.snap", 4096, true, 0, 4096},
		"sealed, overwritten": {"a.snap", 4096, false, 0, 4096},
		"appended, recreated": {"a.journal", journalSize, true, store.BlockSize, store.BlockSize + 8},
		"appended, refilled":  {"a.journal", journalSize, false, 0, journalSize},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			s, dir := servedIn(t, t.TempDir())
			path, content := filepath.Join(dir, c.path), randomBytes(c.size)
			must.OK(t, os.WriteFile(path, content, 0o600))
			info, err := os.Stat(path)
			must.OK(t, err)
			awaitQuiet(t)
			before := listed(t, s, c.path)
			if c.recreate {
				recreate(t, path)
			}
			copy(content[c.from:], randomBytes(c.to-c.from))
			must.OK(t, os.WriteFile(path, content, 0o600))
			if c.recreate { // as cp -p would
				must.OK(t, os.Chtimes(path, time.Time{}, info.ModTime()))
			}
			must.OK(t, s.Freeze(t.Context(), part, token(1)))
			after := listed(t, s, c.path)
			if !slices.Equal(after.Blocks, digestsOf(content)) {
				t.Error("the manifest has the digests of the old file")
			}
			if after.Sealed && after.Identity == before.Identity {
				t.Error("the new file has the identity of the old one")
			}
		})
	}
}

func TestOnlyTheTailOfAnAppendedFileIsReadAgain(t *testing.T) {
	t.Parallel()
	s, dir := servedIn(t, t.TempDir())
	f, err := os.Create(filepath.Join(dir, "a.journal"))
	must.OK(t, err)
	defer f.Close()
	if untimed, _ := fstree.UntimedFileSystem(dir); untimed != "" || fstree.BirthTime(f).IsZero() {
		need.Available(t, "a temporary directory with reliable times", errors.ErrUnsupported)
	}
	must.OK(t, f.Truncate(maxTornTail+4*store.BlockSize))
	awaitQuiet(t)
	before := listed(t, s, "a.journal")
	_, err = f.WriteAt([]byte("breaks the contract"), store.BlockSize)
	must.OK(t, err)
	if !slices.Equal(listed(t, s, "a.journal").Blocks, before.Blocks) {
		t.Error("the whole file was read again")
	}
}

func TestMappedWritesOnTmpfsAreSeen(t *testing.T) {
	t.Parallel()
	root, err := os.MkdirTemp("/dev/shm", "directory")
	need.Available(t, "a tmpfs in /dev/shm", err)
	t.Cleanup(func() { _ = os.RemoveAll(root) })
	s, dir := servedIn(t, root)
	const size = 8 << 20
	f, err := os.Create(filepath.Join(dir, "counters"))
	must.OK(t, err)
	_, err = f.Write(make([]byte, size))
	must.OK(t, err)
	mapped, err := unix.Mmap(int(f.Fd()), 0, size, unix.PROT_READ|unix.PROT_WRITE, unix.MAP_SHARED)
	must.OK(t, errors.Join(err, f.Close()))
	mapped[0] = 1
	awaitQuiet(t)
	if listed(t, s, "counters").Blocks != nil {
		t.Error("digests that can go stale unnoticed would fail the copy")
	}
	must.OK(t, os.Chtimes(f.Name(), time.Time{}, time.Now().Add(-time.Hour)))
	offer, err := s.Offer(t.Context(), part, 0)
	if err != nil || !strings.Contains(offer.Reason, "tmpfs") || offer.Pause < (record{}).pause(0, size) {
		t.Errorf("the estimate is %+v, %v", offer, err)
	}
	awaitQuiet(t)
	listed(t, s, "counters")
	mapped[0] = 2
	want := digestsOf(mapped)
	must.OK(t, errors.Join(unix.Msync(mapped, unix.MS_SYNC), unix.Munmap(mapped)))
	must.OK(t, s.Freeze(t.Context(), part, token(1)))
	if !slices.Equal(listed(t, s, "counters").Blocks, want) {
		t.Error("the frozen manifest lacks a mapped write")
	}
}

func TestAPathBeyondTheKernelsLimitBlocks(t *testing.T) {
	s, dir := servedIn(t, t.TempDir())
	root, err := os.OpenRoot(dir)
	must.OK(t, err)
	defer root.Close()
	must.OK(t, root.MkdirAll(strings.Repeat(strings.Repeat("d", 200)+"/", 25), 0o700))
	const want = "is longer than 3072 bytes"
	_, err = s.Manifest(part, nil)
	if cluster.ReasonOf(err) != cluster.ReasonBlocked || !strings.Contains(err.Error(), want) {
		t.Errorf("manifest: %v", err)
	}
	offer, err := s.Offer(t.Context(), part, 0)
	if err != nil || len(offer.Blockers) != 1 || !strings.Contains(offer.Blockers[0], want) {
		t.Errorf("dry run: %+v, %v", offer, err)
	}
}

func TestAnUnreadablePathBlocks(t *testing.T) {
	for _, name := range []string{"sub", "sub/notes"} {
		t.Run(name, func(t *testing.T) {
			s, dir := servedIn(t, t.TempDir())
			path := filepath.Join(dir, name)
			must.OK(t, os.Chmod(path, 0))
			t.Cleanup(func() { _ = os.Chmod(path, 0o700) })
			err := withoutCapabilities(func() error {
				_, err := s.Manifest(part, nil)
				return err
			})
			if cluster.ReasonOf(err) != cluster.ReasonBlocked || !strings.Contains(err.Error(), path) {
				t.Errorf("got %v", err)
			}
		})
	}
}

// withoutCapabilities calls fn on a thread to which permissions apply even if it belongs to root.
func withoutCapabilities(fn func() error) error {
	result := make(chan error)
	go func() {
		runtime.LockOSThread() // the thread ends with the goroutine
		var none [2]unix.CapUserData
		if err := unix.Capset(&unix.CapUserHeader{Version: unix.LINUX_CAPABILITY_VERSION_3}, &none[0]); err != nil {
			result <- err
			return
		}
		result <- fn()
	}()
	return <-result
}

// An overwrite that the source happens to see reveals that the pattern may hide another one.
func TestOnlyAnOverwriteRefutesAPattern(t *testing.T) {
	t.Parallel()
	s, dir := servedIn(t, t.TempDir())
	write := func(name string, content []byte) {
		must.OK(t, os.WriteFile(filepath.Join(dir, name), content, 0o600))
	}
	large := randomBytes(maxTornTail + 4*store.BlockSize)
	write("large.journal", large)
	write("small.journal", []byte("old"))
	awaitQuiet(t)
	for _, size := range []int{0, 10, store.BlockSize, store.BlockSize + 10, 5} {
		write("a.snap", large[:size])
		if !listed(t, s, "a.snap").Sealed {
			t.Fatalf("resizing the file to %d bytes has refuted its pattern", size)
		}
	}
	large[store.BlockSize]++
	write("large.journal", large)
	write("small.journal", []byte("new and longer"))
	must.OK(t, s.Freeze(t.Context(), part, token(1)))
	if !slices.Equal(listed(t, s, "large.journal").Blocks, digestsOf(large)) {
		t.Error("the frozen manifest has stale digests")
	}
}
