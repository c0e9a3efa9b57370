package directory

import (
	"errors"
	"os"
	"path/filepath"
	"slices"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/naradctl/naradctl-plane/test/rig/must"
)

// An fsync covers one file, and neither its neighbors nor the files of a directory. The test sees the call by its
// error: each file in turn is replaced by a named pipe, which can be opened but not synced.
func TestI5EveryStagedFileGetsItsOwnFsync(t *testing.T) {
	paths := []string{"a", "b", "dir/a", "dir/b", "dir/c"}
	for name, sync := range map[string]func(*staging) error{
		"contents": (*staging).Flush,
		"metadata": func(st *staging) error { return st.syncMetadata(slices.Clone(paths), syncFSFrom) },
	} {
		for _, probed := range paths {
			t.Run(name+"/"+probed, func(t *testing.T) {
				st := stagingIn(t, open(t, t.TempDir(), newNotes()))
				for _, path := range paths {
					must.OK(t, st.Write(encodeName(path), 0, []byte("data")))
				}
				path := filepath.Join(st.data(), probed)
				must.OK(t, errors.Join(os.Remove(path), unix.Mkfifo(path, 0o600)))
				writer, err := os.OpenFile(path, os.O_RDWR, 0) // without a writer, opening the pipe would block
				must.OK(t, err)
				defer writer.Close()
				if err := sync(st); !errors.Is(err, unix.EINVAL) {
					t.Errorf("got %v, want the error of the file's fsync", err)
				}
			})
		}
	}
}

// A write to a mapped page that is already dirty leaves the file's times unchanged, so the source must sync each file
// before it trusts those times.
func TestEverySourceFileGetsItsOwnFsync(t *testing.T) {
	t.Parallel()
	s, dir := servedIn(t, t.TempDir())
	pages := map[string][]byte{}
	for _, name := range []string{"a", "b", "c", "d", "e", "f"} {
		f, err := os.Create(filepath.Join(dir, name))
		must.OK(t, err)
		must.OK(t, f.Truncate(4096))
		pages[name], err = unix.Mmap(int(f.Fd()), 0, 4096, unix.PROT_READ|unix.PROT_WRITE, unix.MAP_SHARED)
		must.OK(t, errors.Join(err, f.Close()))
		pages[name][0] = 1
	}
	awaitQuiet(t)
	listed(t, s, "a")
	var want []uint64
	for _, page := range pages {
		page[0] = 2
		want = digestsOf(page)
		must.OK(t, unix.Munmap(page))
	}
	must.OK(t, s.Freeze(t.Context(), part, token(1)))
	for name := range pages {
		if !slices.Equal(listed(t, s, name).Blocks, want) {
			t.Errorf("the frozen manifest lacks a mapped write to %s", name)
		}
	}
}
