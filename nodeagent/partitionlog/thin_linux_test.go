package partitionlog

import (
	"bytes"
	"path/filepath"
	"slices"
	"testing"

	"github.com/naradctl/naradctl-plane/internal/cluster"
	"github.com/naradctl/naradctl-plane/test/rig/mounts"
	"github.com/naradctl/naradctl-plane/test/rig/must"
	"github.com/naradctl/naradctl-plane/transfer/store"
)

// openReal opens a store on a real disk. The test must shut it down before unmounting the disk.
func openReal(t *testing.T, dir string) *Store {
	t.Helper()
	s, err := Open(Options{Dir: dir, RetentionInterval: -1})
	must.OK(t, err)
	return s
}

// An append fails on a real disk. Every record acknowledged before or after it must survive a power failure, with or
// without a process restart in between.
func TestI2AckedAfterAFailedWrite(t *testing.T) {
	for _, tc := range []struct {
		what    string
		restart bool
	}{{"in one process", false}, {"after a restart", true}} {
		t.Run(tc.what, func(t *testing.T) {
			thin := mounts.NewThin(t)
			dir := filepath.Join(thin.Dir, "d")
			s := openReal(t, dir)
			l := openPart(t, s)
			put := func(k byte, n int) error {
				_, err := l.Append(bg, []store.Record{{Key: []byte{k}, Value: bytes.Repeat([]byte{k}, n)}})
				return err
			}
			must.OK(t, put('a', 5000))
			thin.Fill()
			if put('b', 500_000) == nil {
				t.Fatal("an append was acknowledged that the disk could not take")
			}
			thin.Free()
			if tc.restart {
				// Simulate a kill of the first store: close its file, and nothing else.
				killed := l.active.file
				s = openReal(t, dir)
				l = openPart(t, s)
				_ = killed.Close()
			}
			must.OK(t, put('c', 10))
			want := values(t, l)
			must.OK(t, s.Shutdown())
			thin.PowerCut()
			s = openReal(t, dir)
			got := values(t, openPart(t, s))
			if err := s.Shutdown(); err != nil { // before the disk is unmounted
				t.Fatal(err)
			}
			if !slices.Equal(got, want) || got[len(got)-1] != "c" {
				t.Fatalf("records %q after the power cut, %q before", got, want)
			}
		})
	}
}

// TestI5LostWriteback stages a file on a real disk that fails part of its writeback. The kernel reports the error only
// once, to awaitWriteback and not to the later sync.
func TestI5LostWriteback(t *testing.T) {
	thin := mounts.NewThin(t)
	src := openReal(t, t.TempDir())
	defer src.Shutdown() //nolint:errcheck // The source is not under test.
	l := openPart(t, src)
	for range 16 {
		put(t, l, store.Record{Value: make([]byte, cluster.MaxRecordBytes)})
	}
	m, err := src.Manifest(part, nil)
	must.OK(t, err)
	file := m.Files[0]
	r, err := src.OpenFile(part, file.Name)
	must.OK(t, err)
	defer r.Close()

	dir := filepath.Join(thin.Dir, "d")
	dst := openReal(t, dir)
	st, err := dst.Stage(bg, part, 11)
	must.OK(t, err)
	// copyTo resumes at the end of the staged file, as a move does.
	copyTo := func(end cluster.Bytes) error {
		b := make([]byte, 1<<20)
		for {
			have, _ := st.File(file.Name)
			if have.Size == end {
				return nil
			}
			b = b[:min(cap(b), int(end-have.Size))]
			if _, err := r.ReadAt(b, int64(have.Size)); err != nil {
				return err
			}
			if err := st.Write(file.Name, int64(have.Size), b); err != nil {
				return err
			}
		}
	}
	thin.Fill()
	lost := copyTo(file.Size / 2)
	thin.Free()
	t.Log("while the disk was full: ", lost)
	must.OK(t, copyTo(file.Size))
	must.OK(t, st.SyncAndCompare(bg, file))
	finalize(t, st, m)
	must.OK(t, st.Install(store.Pending{MoveID: 11, Handoff: 1}))
	must.OK(t, dst.Shutdown())
	thin.PowerCut()
	dst = openReal(t, dir)
	defer dst.Shutdown() //nolint:errcheck // The disk is unmounted next.
	must.OK(t, dst.ConfirmFlip(part, 11))
	if err := dst.Open(part, 2); err != nil {
		t.Fatal("after a power cut: ", err)
	}
	if l, err = dst.Log(part); err != nil || l.LEO() != m.LEO {
		t.Fatalf("%v; the log ends at %d, want %d", err, l.LEO(), m.LEO)
	}
}
