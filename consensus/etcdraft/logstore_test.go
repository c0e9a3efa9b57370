package etcdraft_test

import (
	"encoding/binary"
	"errors"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/naradctl/naradctl-plane/consensus/etcdraft"
	"github.com/naradctl/naradctl-plane/consensus/etcdraft/logstoretest"
	"github.com/naradctl/naradctl-plane/test/rig/must"
)

func TestLogStoreInMemory(t *testing.T) {
	logstoretest.Run(t, func(*testing.T) *logstoretest.Fixture {
		m := etcdraft.NewMemLog(logstoretest.Conf())
		f := &logstoretest.Fixture{Store: m}
		f.Crash = func(applied uint64) (etcdraft.LogStore, error) {
			next, err := m.Crash(applied, 0)
			if err != nil {
				return nil, err
			}
			m = next
			return m, nil
		}
		return f
	})
}

// A crash is a copy of the files while they are open.
func TestLogStoreOnDisk(t *testing.T) {
	logstoretest.Run(t, func(t *testing.T) *logstoretest.Fixture {
		dir := filepath.Join(t.TempDir(), "wal")
		f := &logstoretest.Fixture{Store: newWAL(t, dir)}
		f.Crash = func(applied uint64) (etcdraft.LogStore, error) {
			image := filepath.Join(t.TempDir(), "wal")
			if err := os.CopyFS(image, os.DirFS(dir)); err != nil {
				return nil, err
			}
			s, err := etcdraft.OpenWAL(image, applied)
			if err != nil {
				return nil, err
			}
			t.Cleanup(func() { _ = s.Close() })
			dir = image
			return s, nil
		}
		return f
	})
}

// A deposed leader's entries can have a higher term than the committed entries that replace them.
func TestDivergedTailStaysDropped(t *testing.T) {
	meta := logstoretest.Meta(20, 2)
	for name, replace := range map[string]func(etcdraft.LogStore) error{
		"by a snapshot": func(s etcdraft.LogStore) error {
			return errors.Join(s.BeginSnapshot(meta), s.FinishSnapshot(meta))
		},
		"by entries that are then compacted": func(s etcdraft.LogStore) error {
			return errors.Join(s.Save(nil, logstoretest.Entries(2, 20, 2)), s.Compact(meta))
		},
	} {
		t.Run(name, func(t *testing.T) {
			dir := filepath.Join(t.TempDir(), "wal")
			s := newWAL(t, dir)
			must.OK(t, s.Save(logstoretest.State(4, 0, 1), logstoretest.Entries(2, 22, 3)))
			must.OK(t, errors.Join(replace(s), s.Close()))
			s, err := etcdraft.OpenWAL(dir, 20)
			must.OK(t, err)
			if got := logstoretest.Dump(t, s); got != "snapshot 2/20 state 4/0/20\n" {
				t.Errorf("after a restart the log is:\n%s", got)
			}
			must.OK(t, s.Close())
		})
	}
}

func newWAL(t *testing.T, dir string) etcdraft.LogStore {
	t.Helper()
	must.OK(t, etcdraft.CreateWAL(dir, logstoretest.Conf()))
	s, err := etcdraft.OpenWAL(dir, 1)
	must.OK(t, err)
	t.Cleanup(func() { _ = s.Close() })
	return s
}

// filledWAL makes a log with batches batches of three entries and returns its directory, closed.
func filledWAL(t *testing.T, batches uint64) string {
	t.Helper()
	dir := filepath.Join(t.TempDir(), "wal")
	s := newWAL(t, dir)
	for i := range batches {
		must.OK(t, s.Save(logstoretest.State(2, 1, 1+3*i), logstoretest.Entries(2+3*i, 4+3*i, 2)))
	}
	must.OK(t, s.Close())
	return dir
}

// lastFile returns the newest log file and its content.
func lastFile(t *testing.T, dir string) (string, []byte) {
	t.Helper()
	names, err := filepath.Glob(filepath.Join(dir, "*.wal"))
	if err != nil || len(names) == 0 {
		t.Fatalf("no log files in %s: %v", dir, err)
	}
	raw, err := os.ReadFile(names[len(names)-1])
	must.OK(t, err)
	return names[len(names)-1], raw
}

// frames returns the offsets of the records in a log file, and where they end.
func frames(raw []byte) []int {
	offsets := []int{0}
	for off := 0; off+8 <= len(raw); {
		l := binary.LittleEndian.Uint64(raw[off:])
		if l == 0 {
			break
		}
		size := int(l & (1<<56 - 1))
		if int64(l) < 0 {
			size += int(l >> 56 & 7)
		}
		off += 8 + size
		offsets = append(offsets, off)
	}
	return offsets
}

func write(t *testing.T, path string, raw []byte) {
	t.Helper()
	must.OK(t, os.WriteFile(path, raw, 0o600))
}

// Whatever part of the last, never acknowledged batch is missing, the log opens with all batches before it.
func TestTornTailStarts(t *testing.T) {
	const batches = 5
	master := filledWAL(t, batches)
	name, raw := lastFile(t, master)
	at := frames(raw)
	end := at[len(at)-1]
	// The last batch is three entries and a state.
	begin := at[len(at)-5]
	for cut := begin; cut < end; cut += 5 {
		for _, how := range []string{"zeros", "short"} {
			dir := filepath.Join(t.TempDir(), "wal")
			must.OK(t, os.CopyFS(dir, os.DirFS(master)))
			torn := append([]byte{}, raw[:cut]...)
			if how == "zeros" {
				torn = append(torn, make([]byte, len(raw)-cut)...)
			}
			write(t, filepath.Join(dir, filepath.Base(name)), torn)
			s, err := etcdraft.OpenWAL(dir, 1)
			var damaged *etcdraft.DamageError
			if how == "zeros" && errors.As(err, &damaged) {
				// A real torn write leaves whole sectors of zeros. A bad record without one counts as corruption, both
				// here and in the WAL library, so refusing to open the log is acceptable.
				continue
			}
			if err != nil {
				t.Fatalf("torn at %d of %d by %s: %v", cut, end, how, err)
			}
			last, err := s.LastIndex()
			if err != nil || last < 1+3*(batches-1) {
				t.Fatalf("torn at %d by %s: the log ends at %d (%v), want at least %d",
					cut, how, last, err, 1+3*(batches-1))
			}
			if err := s.Save(logstoretest.State(3, 1, last), logstoretest.Entries(last+1, last+1, 3)); err != nil {
				t.Fatalf("append after a torn tail: %v", err)
			}
			must.OK(t, s.Close())
			if s, err = etcdraft.OpenWAL(dir, last+1); err != nil {
				t.Fatalf("open again after a torn tail: %v", err)
			}
			must.OK(t, s.Close())
		}
	}
}

// Each record before the last batch is damaged in turn, in several ways: the log never opens, and the error
// names file and offset.
func TestDamageInTheMiddleRefused(t *testing.T) {
	master := filledWAL(t, 6)
	name, raw := lastFile(t, master)
	at := frames(raw)
	damages := map[string]func(b []byte){
		"flip":    func(b []byte) { b[len(b)/2] ^= 0x40 },
		"zeros":   func(b []byte) { clear(b) },
		"length":  func(b []byte) { b[2] ^= 0x7f },
		"garbage": func(b []byte) { copy(b, strings.Repeat("garbage!", len(b)/8)) },
	}
	for k := 0; k < len(at)-5; k++ {
		for how, damage := range damages {
			dir := filepath.Join(t.TempDir(), "wal")
			must.OK(t, os.CopyFS(dir, os.DirFS(master)))
			path := filepath.Join(dir, filepath.Base(name))
			bad := append([]byte{}, raw...)
			damage(bad[at[k]:at[k+1]])
			write(t, path, bad)
			s, err := etcdraft.OpenWAL(dir, 1)
			if err == nil {
				last, _ := s.LastIndex()
				t.Fatalf("record %d damaged by %s: the log opens and ends at %d", k, how, last)
			}
			var damaged *etcdraft.DamageError
			if !errors.As(err, &damaged) || damaged.File != path || damaged.Offset > int64(at[k]) {
				t.Fatalf("record %d at %d damaged by %s: %v; want a DamageError that names file and offset",
					k, at[k], how, err)
			}
			after, err := os.ReadFile(path)
			if err != nil || string(after) != string(bad) {
				t.Fatalf("record %d damaged by %s: the refused file was changed (%v)", k, how, err)
			}
		}
	}
}

func TestMissingFileRefused(t *testing.T) {
	dir := filepath.Join(t.TempDir(), "wal")
	s := newWAL(t, dir)
	for i := range uint64(40) {
		must.OK(t, s.Save(logstoretest.State(2, 1, 1+200*i), logstoretest.Entries(2+200*i, 201+200*i, 2)))
	}
	must.OK(t, s.Close())
	names, err := filepath.Glob(filepath.Join(dir, "*.wal"))
	if err != nil || len(names) < 3 {
		t.Fatalf("want several log files, got %v, %v", names, err)
	}
	must.OK(t, os.Remove(names[1]))
	_, err = etcdraft.OpenWAL(dir, 1)
	var damaged *etcdraft.DamageError
	if !errors.As(err, &damaged) || damaged.File != names[2] {
		t.Fatalf("a missing file: %v, want a DamageError that names %s", err, names[2])
	}
}

// A log whose synced tail was zeroed is refused, because the state machine's applied index reveals the loss.
func TestLostEndRefused(t *testing.T) {
	dir := filledWAL(t, 6)
	name, raw := lastFile(t, dir)
	at := frames(raw)
	clear(raw[at[len(at)-9]:])
	write(t, name, raw)
	if _, err := etcdraft.OpenWAL(dir, 19); !errors.Is(err, etcdraft.ErrStateMismatch) {
		t.Fatalf("a log that lost synced entries: %v, want ErrStateMismatch", err)
	}
}

func TestCompactionDeletesFiles(t *testing.T) {
	dir := filepath.Join(t.TempDir(), "wal")
	s := newWAL(t, dir)
	next := uint64(2)
	count := func() int {
		names, err := filepath.Glob(filepath.Join(dir, "*.wal"))
		must.OK(t, err)
		return len(names)
	}
	for round := range 20 {
		for range 100 {
			must.OK(t, s.Save(logstoretest.State(2, 1, next-1), logstoretest.Entries(next, next+49, 2)))
			next += 50
		}
		must.OK(t, s.Compact(logstoretest.Meta(next-100, 2)))
		if n := count(); n > 8 {
			t.Fatalf("round %d: %d log files are left", round, n)
		}
	}
	want := logstoretest.Dump(t, s)
	must.OK(t, s.Close())
	s, err := etcdraft.OpenWAL(dir, next-60)
	must.OK(t, err)
	defer s.Close() //nolint:errcheck // Only read.
	if got := logstoretest.Dump(t, s); strings.SplitN(got, "\n", 2)[1] != strings.SplitN(want, "\n", 2)[1] {
		t.Fatalf("entries after a restart:\n%s\nwant\n%s", got, want)
	}
}
