package directory

import (
	"errors"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"syscall"
	"testing"

	"github.com/naradctl/naradctl-plane/internal/cluster"
	"github.com/naradctl/naradctl-plane/test/rig/must"
	"github.com/naradctl/naradctl-plane/transfer/store"
)

func stagingIn(t *testing.T, s *Store) *staging {
	t.Helper()
	st, err := s.Stage(t.Context(), part, 9)
	must.OK(t, err)
	t.Cleanup(func() { _ = st.Close() })
	return st.(*staging)
}

func TestI5ASmallFileThatReadsBackDifferentlyIsCorrupt(t *testing.T) {
	st := stagingIn(t, open(t, t.TempDir(), newNotes()))
	want := store.File{Name: encodeName("small"), Size: 4, Blocks: digestsOf([]byte("good"))}
	must.OK(t, st.Write(want.Name, 0, []byte("good")))
	must.OK(t, os.WriteFile(filepath.Join(st.data(), "small"), []byte("evil"), 0o600))
	if err := st.SyncAndCompare(t.Context(), want); cluster.ReasonOf(err) != cluster.ReasonCorrupt {
		t.Errorf("the comparison returned %v", err)
	}
	if got, _ := st.File(want.Name); !slices.Equal(got.Blocks, digestsOf([]byte("evil"))) {
		t.Error("the staging does not report the digest on disk, so the file would not be fetched again")
	}
}

func TestI5AFailedWritebackDiscardsTheUnsyncedFiles(t *testing.T) {
	for name, next := range map[string]func(*staging) error{"flush": (*staging).Flush, "close": (*staging).Close} {
		t.Run(name, func(t *testing.T) {
			st := stagingIn(t, open(t, t.TempDir(), newNotes()))
			must.OK(t, st.Write(encodeName("synced"), 0, []byte("data")))
			must.OK(t, st.Flush())
			must.OK(t, st.Write(encodeName("unsynced"), 0, []byte("data")))
			for range writebackFiles {
				st.writeback.created(func() error { return syscall.EIO })
			}
			if err := next(st); !errors.Is(err, syscall.EIO) {
				t.Errorf("got %v, want the error of the writeback", err)
			}
			for path, want := range map[string]string{"synced": "data", "unsynced": ""} {
				if got, err := os.ReadFile(filepath.Join(st.data(), path)); err != nil || string(got) != want {
					t.Errorf("%s holds %q, %v", path, got, err)
				}
			}
		})
	}
}

func TestWritebackRunsOneSyncAtATime(t *testing.T) {
	var w writeback
	calls, release := 0, make(chan struct{})
	for range 3 * writebackFiles {
		w.created(func() error {
			calls++
			<-release
			return errors.ErrUnsupported
		})
	}
	close(release)
	if err := w.wait(); err != nil || calls != 1 {
		t.Errorf("%d syncs, %v", calls, err)
	}
}

func TestOnlyARecentManifestStandsInForTheWalkOfAnEstimate(t *testing.T) {
	s, dir := servedIn(t, t.TempDir())
	offered := func(move cluster.MoveID) cluster.Bytes {
		offer, err := s.Offer(t.Context(), part, move)
		must.OK(t, err)
		return offer.Bytes
	}
	for i := range 3 {
		must.OK(t, os.WriteFile(filepath.Join(dir, strconv.Itoa(i)), randomBytes(1<<20), 0o600))
	}
	listed(t, s, "0")
	before := offered(0)
	must.OK(t, os.Remove(filepath.Join(dir, "1")))
	last := s.stateOf(part).source.footprint.Load()
	last.finished = last.finished.AddDate(1, 0, 0) // keeps it recent on a slow machine
	if move, dryRun := offered(9), offered(0); move != before || dryRun != before-1<<20 {
		t.Errorf("of %d bytes, a move is offered %d and a dry run %d", before, move, dryRun)
	}
	last.finished = last.began.Add(-footprintLife)
	if got := offered(9); got != before-1<<20 {
		t.Errorf("of %d bytes, a later move is offered %d", before, got)
	}
}
