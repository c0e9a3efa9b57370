package partitionlog

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"path"
	"runtime"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/cockroachdb/pebble/v2/vfs/errorfs"
	"github.com/google/go-cmp/cmp"

	"github.com/naradctl/naradctl-plane/internal/cluster"
	"github.com/naradctl/naradctl-plane/test/rig/must"
	"github.com/naradctl/naradctl-plane/transfer/store"
)

var (
	bg   = context.Background()
	part = cluster.PartitionID{Topic: 7, Index: 3}
)

func openStore(t testing.TB, fs vfs.FS, segment cluster.Bytes) *Store {
	t.Helper()
	return openWith(t, Options{FS: fs, SegmentBytes: segment})
}

// openWith opens a store without background retention.
func openWith(t testing.TB, o Options) *Store {
	t.Helper()
	if o.RetentionInterval = -1; o.Dir == "" {
		o.Dir = "/data"
	}
	s, err := Open(o)
	must.OK(t, err)
	t.Cleanup(func() { _ = s.Shutdown() })
	return s
}

// openPart creates the test partition if necessary, and opens it.
func openPart(t testing.TB, s *Store) *Log {
	t.Helper()
	must.OK(t, s.Create(part, 7))
	return serve(t, s, 1)
}

func serve(t testing.TB, s *Store, epoch cluster.Epoch) *Log {
	t.Helper()
	must.OK(t, s.Open(part, epoch))
	l, err := s.Log(part)
	must.OK(t, err)
	return l
}

// put appends the records in one call.
func put(t testing.TB, l *Log, recs ...store.Record) {
	t.Helper()
	_, err := l.Append(bg, recs)
	must.OK(t, err)
}

func putEach(t testing.TB, l *Log, from, to int) {
	t.Helper()
	for k := from; k < to; k++ {
		put(t, l, rec(k))
	}
}

// content returns the bytes of a file in a manifest.
func content(t testing.TB, s *Store, f store.File) []byte {
	t.Helper()
	r, err := s.OpenFile(part, f.Name)
	must.OK(t, err)
	b := make([]byte, f.Size)
	_, err = r.ReadAt(b, 0)
	must.OK(t, errors.Join(err, r.Close()))
	return b
}

// stageAll stages all files of src's manifest m in s.
func stageAll(t testing.TB, s, src *Store, m store.Manifest) store.Staging {
	t.Helper()
	st, err := s.Stage(bg, part, 11)
	must.OK(t, err)
	for _, f := range m.Files {
		must.OK(t, st.Write(f.Name, 0, content(t, src, f)))
	}
	return st
}

func finalize(t testing.TB, st store.Staging, m store.Manifest) {
	t.Helper()
	_, err := st.Finalize(bg, m)
	must.OK(t, err)
}

// rec returns a record whose contents encode k, and whose length varies with k.
func rec(k int) store.Record {
	return store.Record{Time: int64(k), Key: fmt.Appendf(nil, "k%d", k), Value: fmt.Appendf(nil, "%0*d", 1+k*37%500, k)}
}

func values(t *testing.T, l *Log) []string {
	t.Helper()
	var out []string
	for from := l.LogStart(); ; {
		recs, err := l.Read(from, 100, 1<<20)
		must.OK(t, err)
		if len(recs) == 0 {
			return out
		}
		for _, r := range recs {
			if r.Offset != from {
				t.Fatalf("record %d where %d should be", r.Offset, from)
			}
			from++
			out = append(out, string(r.Key))
		}
	}
}

// TestI2I3AckedRecordsSurviveEveryCrash cuts the power at random moments during appends, offset commits and
// retention. A random part of the unsynced writes survives each cut.
func TestI2I3AckedRecordsSurviveEveryCrash(t *testing.T) {
	for seed := range uint64(60) {
		t.Run(fmt.Sprint(seed), func(t *testing.T) {
			rng := rand.New(rand.NewPCG(seed, 1))
			fs := vfs.NewCrashableMem()
			var mu sync.Mutex // guards next and acked
			acked := map[int]string{}
			next := 0
			for range 6 {
				s, err := Open(Options{Dir: "/data", FS: fs, SegmentBytes: 2 << 10, RetentionInterval: -1,
					Clock: func() time.Time {
						mu.Lock()
						defer mu.Unlock()
						return time.UnixMilli(int64(next))
					}})
				must.OK(t, err)
				l := openPart(t, s)
				got := values(t, l)
				start := int(l.LogStart())
				for off, key := range acked {
					if off >= start && (off >= start+len(got) || got[off-start] != key) {
						t.Fatalf("record %d, %s, was acknowledged; there are %d to %d: %v",
							off, key, start, start+len(got), got)
					}
				}
				// Unacknowledged records may survive a crash. Once they are visible, they must survive later ones too.
				for i, key := range got {
					acked[start+i] = key
				}
				var wg sync.WaitGroup
				var crashed atomic.Bool
				for w := range 3 {
					wg.Go(func() {
						for i := range 8 {
							mu.Lock()
							r := rec(next)
							next++
							mu.Unlock()
							off, err := l.Append(bg, []store.Record{r})
							if err != nil {
								t.Errorf("append: %v", err)
								return
							}
							mu.Lock()
							if !crashed.Load() {
								acked[int(off)] = string(r.Key)
							}
							mu.Unlock()
							if i%3 == w {
								_ = l.Commit("g", off, nil)
							}
						}
					})
				}
				wg.Go(func() {
					l.SetRetention(40 * time.Millisecond)
					for range 3 {
						if err := s.EnforceRetention(); err != nil {
							t.Errorf("retention: %v", err)
						}
					}
				})
				// Stop recording acknowledgements before cutting the power, so that every recorded one must survive.
				turns := rng.IntN(20)
				for range turns {
					runtime.Gosched() // let the writers make progress
				}
				mu.Lock()
				crashed.Store(true)
				after := fs.CrashClone(vfs.CrashCloneCfg{UnsyncedDataPercent: rng.IntN(101), RNG: rng})
				mu.Unlock()
				wg.Wait()
				_ = s.Shutdown()
				fs = after
			}
		})
	}
}

// TestPowerCutAtEveryWrite cuts the power before each write on a move's destination. Once it is finalized, the copy
// must always be complete, and be either staged, installed with a marker, or confirmed.
func TestPowerCutAtEveryWrite(t *testing.T) {
	src := openStore(t, vfs.NewMem(), 2<<10)
	l := openPart(t, src)
	var want []string
	for k := range 40 {
		r := rec(k)
		put(t, l, r)
		want = append(want, string(r.Key))
	}
	m, err := src.Manifest(part, nil)
	must.OK(t, err)
	mem := vfs.NewCrashableMem()
	type moment struct {
		fs    *vfs.MemFS
		op    string
		phase string
	}
	var moments []moment
	phase := "staging"
	rng := rand.New(rand.NewPCG(3, 4))
	fs := errorfs.Wrap(mem, errorfs.InjectorFunc(func(op errorfs.Op) error {
		if op.Kind.ReadOrWrite() == errorfs.OpIsWrite {
			for _, percent := range []int{0, 50, 100} {
				moments = append(moments, moment{
					mem.CrashClone(vfs.CrashCloneCfg{UnsyncedDataPercent: percent, RNG: rng}),
					fmt.Sprintf("%v %s, %d%%", op.Kind, path.Base(op.Path), percent), phase,
				})
			}
		}
		return nil
	}))
	s := openStore(t, fs, 2<<10)
	st := stageAll(t, s, src, m)
	finalize(t, st, m)
	phase = "final"
	must.OK(t, st.Install(store.Pending{MoveID: 11, Handoff: 1}))
	phase = "installed"
	must.OK(t, s.ConfirmFlip(part, 11))
	phase = "confirmed"
	put(t, serve(t, s, 2), rec(40))
	for _, at := range moments {
		checkMoment(t, at.fs, at.phase, at.op, m, want)
	}
	if len(moments) < 50 {
		t.Fatalf("only %d moments were tried", len(moments))
	}
}

func checkMoment(t *testing.T, fs *vfs.MemFS, phase, op string, m store.Manifest, want []string) {
	t.Helper()
	s := openStore(t, fs, 2<<10)
	defer func() { _ = s.Shutdown() }()
	cs, err := s.Copies()
	if err != nil {
		t.Fatalf("%s, before %s: %v", phase, op, err)
	}
	if phase == "staging" {
		return
	}
	if len(cs) != 1 {
		t.Fatalf("%s, before %s: copies %+v, want exactly one", phase, op, cs)
	}
	c := cs[0]
	switch {
	case phase == "installed" && c.Place != store.Active, phase == "confirmed" &&
		(c.Place != store.Active || c.Pending != nil),
		phase == "final" && c.Place == store.Active && c.Pending == nil:
		t.Fatalf("%s, before %s: copy %+v", phase, op, c)
	}
	if c.Place == store.Staged {
		st, err := s.Stage(bg, part, 11)
		if err != nil {
			t.Fatalf("%s, before %s: %v", phase, op, err)
		}
		if _, err := st.Finalize(bg, m); err != nil {
			t.Fatalf("%s, before %s: %v", phase, op, err)
		}
		if err := st.Install(store.Pending{MoveID: 11, Handoff: 2}); err != nil {
			t.Fatalf("%s, before %s: %v", phase, op, err)
		}
	}
	if err := s.ConfirmFlip(part, 11); err != nil {
		t.Fatalf("%s, before %s: %v", phase, op, err)
	}
	if err := s.Open(part, 2); err != nil {
		t.Fatalf("%s, before %s: %v", phase, op, err)
	}
	l, err := s.Log(part)
	must.OK(t, err)
	got := values(t, l)
	if len(got) < len(want) {
		t.Fatalf("%s, before %s: %d records, want %d", phase, op, len(got), len(want))
	}
	if d := cmp.Diff(want, got[:len(want)]); d != "" {
		t.Fatalf("%s, before %s: records (-want +got):\n%s", phase, op, d)
	}
}

// After a failed write or sync, the append's bytes stay hidden, even across a restart. Reads keep working, and appends
// resume when the disk recovers.
func TestI3FailedSyncStaysHidden(t *testing.T) {
	for _, kind := range []errorfs.OpKind{errorfs.OpFileWriteAt, errorfs.OpFileSyncData} {
		for _, stateToo := range []bool{false, true} {
			t.Run(fmt.Sprintf("kind=%d,state=%v", kind, stateToo), func(t *testing.T) {
				var on atomic.Bool
				mem := vfs.NewMem()
				fs := errorfs.Wrap(mem, errorfs.InjectorFunc(func(op errorfs.Op) error {
					isLog := path.Ext(op.Path) == segmentSuffix
					if on.Load() && (isLog && op.Kind == kind || stateToo && !isLog &&
						op.Kind.ReadOrWrite() == errorfs.OpIsWrite && op.Kind != errorfs.OpFileClose) {
						return errors.New("no space left")
					}
					return nil
				}))
				s := openStore(t, fs, 0)
				l := openPart(t, s)
				want := []string{}
				add := func(k int) {
					t.Helper()
					put(t, l, rec(k))
					want = append(want, string(rec(k).Key))
				}
				add(0)
				add(1)
				on.Store(true)
				for range 3 {
					if _, err := l.Append(bg, []store.Record{rec(99), rec(100)}); err == nil {
						t.Fatal("an append was acknowledged that the disk refused")
					}
				}
				if d := cmp.Diff(want, values(t, l)); d != "" {
					t.Fatalf("visible after a refused append (-want +got):\n%s", d)
				}
				if m, err := s.Manifest(part, nil); err != nil || m.LEO != 2 || m.HWM != 2 {
					t.Fatalf("manifest %+v, %v; want LEO and HWM 2: nothing else is synced", m, err)
				}
				on.Store(false)
				if !stateToo {
					// Restart before any append has cut the tail: the state file must hide it.
					crashed := openStore(t, mem, 0)
					must.OK(t, crashed.Open(part, 1))
					c, _ := crashed.Log(part)
					if d := cmp.Diff(want, values(t, c)); d != "" {
						t.Fatalf("visible after a restart (-want +got):\n%s", d)
					}
					return
				}
				add(2)
				add(3)
				if d := cmp.Diff(want, values(t, l)); d != "" {
					t.Fatalf("visible after the disk was back (-want +got):\n%s", d)
				}
				must.OK(t, s.Close(part))
				must.OK(t, s.Open(part, 2))
				l, _ = s.Log(part)
				if d := cmp.Diff(want, values(t, l)); d != "" {
					t.Fatalf("visible after a restart (-want +got):\n%s", d)
				}
			})
		}
	}
}

// Cutting a torn tail during recovery changes the file's identity.
func TestTornTailChangesIdentity(t *testing.T) {
	fs := vfs.NewMem()
	s := openStore(t, fs, 0)
	l := openPart(t, s)
	put(t, l, rec(0))
	before, _ := s.Manifest(part, nil)
	must.OK(t, s.Close(part))
	name := before.Files[0].Name
	f, err := fs.OpenReadWrite(fs.PathJoin(s.activeDir(part), name), writeCategory)
	must.OK(t, err)
	torn := appendFrame(nil, 1, &store.Record{Value: []byte("torn")})
	if _, err := f.WriteAt(torn[:len(torn)-1], int64(before.Files[0].Size)); err != nil {
		t.Fatal(err)
	}
	_ = f.Close()
	must.OK(t, s.Open(part, 2))
	after, err := s.Manifest(part, nil)
	must.OK(t, err)
	if after.Files[0].Size != before.Files[0].Size || after.Files[0].Identity == before.Files[0].Identity {
		t.Fatalf("file before the torn tail %+v, after it was cut %+v", before.Files[0], after.Files[0])
	}
	// A bad frame below the floor is damage, not a torn tail.
	must.OK(t, s.Close(part))
	flip(t, fs, fs.PathJoin(s.activeDir(part), name), 20)
	_, err = serve(t, s, 3).Read(0, 1, 1)
	if cluster.ReasonOf(err) != cluster.ReasonCorrupt {
		t.Fatalf("reading a log with damage in what was synced: %v, want CORRUPT", err)
	}
}

// Recovery syncs the records that it finds only in the page cache before exposing them, so that a power failure cannot
// remove records that were already read or copied.
func TestRecoveredBytesAreSynced(t *testing.T) {
	fs := vfs.NewCrashableMem()
	s := openStore(t, fs, 0)
	l := openPart(t, s)
	put(t, l, rec(0))
	must.OK(t, s.Close(part))
	f, err := fs.OpenReadWrite(l.path(segmentName(0)), writeCategory)
	must.OK(t, err)
	r := rec(1)
	if _, err := f.WriteAt(appendFrame(nil, 1, &r), int64(l.Size())); err != nil {
		t.Fatal(err)
	}
	_ = f.Close()
	l = serve(t, s, 2)
	shown := values(t, l)
	s = openStore(t, fs.CrashClone(vfs.CrashCloneCfg{}), 0)
	if d := cmp.Diff(shown, values(t, openPart(t, s))); d != "" || len(shown) != 2 {
		t.Fatalf("shown after a restart, and gone after a power cut (-shown +left):\n%s", d)
	}
}
