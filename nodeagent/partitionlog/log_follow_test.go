package partitionlog

import (
	"errors"
	"syscall"
	"testing"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/naradctl/naradctl-plane/internal/cluster"
	"github.com/naradctl/naradctl-plane/test/rig/must"
	"github.com/naradctl/naradctl-plane/transfer/store"
)

func wantFollowed(t *testing.T, l *Log, want Mark) {
	t.Helper()
	if got, ok := l.Followed(); !ok || got != want {
		t.Fatalf("followed up to %+v (%v), want %+v", got, ok, want)
	}
}

// A follower's position is derived from its own length, so appends need no marks, and a follower that loses records
// copies them again.
func TestFollowerPositionIsDerivedFromItsLength(t *testing.T) {
	fs := vfs.NewCrashableMem()
	s := openStore(t, fs, 2000)
	l := openPart(t, s)
	if m, ok := l.Followed(); ok || m.At != 0 {
		t.Fatalf("an empty log has followed %+v", m)
	}
	must.OK(t, l.Follow(Mark{At: 0, History: 3, From: 100}))
	putEach(t, l, 0, 20)
	wantFollowed(t, l, Mark{At: 20, History: 3, From: 120})
	must.OK(t, l.Follow(Mark{At: 20, History: 9, From: 70, Missed: 5}))
	wantFollowed(t, l, Mark{At: 20, History: 9, From: 70, Missed: 5})
	putEach(t, l, 20, 30)

	// Acknowledged records and their mark survive a power failure.
	s = openStore(t, fs.CrashClone(vfs.CrashCloneCfg{}), 2000)
	l = openPart(t, s)
	wantFollowed(t, l, Mark{At: 30, History: 9, From: 80, Missed: 5})

	// If the log ends before the newest mark, the previous mark applies.
	short := &Log{store: s}
	short.view.groups, short.view.hwm = l.view.groups, 12
	wantFollowed(t, short, Mark{At: 12, History: 3, From: 112})

	// Renumbering a rolled-back log keeps its position in the parent.
	must.OK(t, s.Reached(part, 45, false))
	l, err := s.Log(part)
	must.OK(t, err)
	if m, ok := l.Followed(); !ok || m.From != 80 || m.History != 9 || m.At != l.HWM() {
		t.Fatalf("followed up to %+v after new offsets", m)
	}
	if n := len(l.Groups()); n != 0 {
		t.Fatalf("marks are shown as %d groups", n)
	}
}

// A follower that has read beyond the end of a promoted copy resumes at the divergence.
func TestFollowerResumesAtTheDivergence(t *testing.T) {
	s := openStore(t, vfs.NewMem(), 0)
	l := openPart(t, s)
	putEach(t, l, 0, 50)
	l.view.groups = map[string]position{}
	for _, g := range addDivergence(addDivergence(nil, divergence{20, 30}), divergence{40, 45}) {
		l.view.groups[g.Group] = position{}
	}
	for _, c := range []struct {
		history uint64
		from    cluster.Offset
		want    cluster.Offset
	}{{0, 10, 10}, {0, 48, 30}, {20, 48, 45}, {20, 44, 44}, {40, 48, 48}, {40, 80, 50}} {
		if r := l.GoOn(9, c.history, c.from); r.History != 40 || r.Next != c.want {
			t.Errorf("history %d read up to %d resumes at %+v, want %d", c.history, c.from, r, c.want)
		}
	}
	many := []store.GroupOffset{{Group: "g", Offset: 3}}
	for i := range uint64(100) {
		many = addDivergence(many, divergence{i + 1, cluster.Offset(1000 - i)})
	}
	if len(many) != maxDivergences+1 {
		t.Fatalf("%d divergences are kept", len(many)-1)
	}
	l.view.groups = map[string]position{}
	for _, g := range many {
		l.view.groups[g.Group] = position{}
	}
	l.view.hwm = 5000
	if r := l.GoOn(9, 0, 2000); r.Next != 901 {
		t.Fatalf("an old reader resumes at %d, and may have missed something", r.Next)
	}
}

// Retention keeps the records that a follower has not copied yet, up to FollowHold bytes, and only while it still
// follows.
func TestFollowersHoldRecordsBack(t *testing.T) {
	now, follows := time.UnixMilli(1000), true
	s := openWith(t, Options{FS: vfs.NewMem(), SegmentBytes: 2000, FollowHold: 12_000,
		Clock: func() time.Time { return now }, Follows: func(child, parent cluster.TopicID) bool {
			return follows && child == 9 && parent == part.Topic
		}})
	l := openPart(t, s)
	l.SetRetention(time.Second)
	enforce := func() cluster.Offset {
		t.Helper()
		must.OK(t, s.EnforceRetention())
		return l.LogStart()
	}
	putEach(t, l, 0, 30)
	must.OK(t, l.Hold(9, 5))
	now = now.Add(time.Hour)
	if start := enforce(); start > 5 {
		t.Fatalf("records from %d on are left, 5 are wanted", start)
	}
	must.OK(t, l.Hold(9, 20))
	if start := enforce(); start == 0 || start > 20 {
		t.Fatalf("records from %d on are left, 20 are wanted", start)
	}
	putEach(t, l, 30, 200)
	start := enforce()
	if held := l.Size(); start <= 20 || held < 8000 || held > 18_000 {
		t.Fatalf("%d bytes are held back, from %d on; 12000 are allowed, and a segment", held, start)
	}
	follows = false
	if enforce(); l.Size() > 2000 {
		t.Fatalf("%d bytes are held back without a follower", l.Size())
	}
}

// A recreated log restores its lost records from a follower. Other appends are refused meanwhile, even after a crash
// during the fill, and the follower does not copy the restored records back.
func TestFillRestoresLostRecords(t *testing.T) {
	child := openPart(t, openStore(t, vfs.NewMem(), 2000))
	must.OK(t, child.Follow(Mark{History: 0, From: 0}))
	putEach(t, child, 0, 40)
	must.OK(t, child.Follow(Mark{At: 40, History: 50, From: 0}))
	putEach(t, child, 100, 105) // records that the parent has received since
	from, until := child.Beyond(50, 0)
	if from != 0 || until != 40 {
		t.Fatalf("the parent lacks %d to %d, want 0 to 40", from, until)
	}
	if from, until := child.Beyond(60, 2); from != 0 || until != 45 {
		t.Fatalf("after another loss it lacks %d to %d, want 0 to 45", from, until)
	}

	once := openPart(t, openStore(t, vfs.NewMem(), 2000))
	must.OK(t, once.Follow(Mark{History: 3, From: 10}))
	putEach(t, once, 0, 40)
	if from, until := once.Beyond(60, 35); from != 25 || until != 40 {
		t.Fatalf("after a promotion at 35 the parent lacks %d to %d, want 25 to 40", from, until)
	}

	fs := vfs.NewCrashableMem()
	s := openStore(t, fs, 2000)
	must.OK(t, s.Create(part, 50))
	l := serve(t, s, 1)
	putEach(t, l, 100, 105)
	f := Fill{Child: 9, History: 50, From: from, Until: until}
	must.OK(t, l.BeginFill(bg, f))
	restore := func(n int) {
		t.Helper()
		_, done, _ := l.Filling()
		recs, err := child.Read(cluster.Offset(done), n, 1<<20)
		must.OK(t, err)
		must.OK(t, l.AppendFill(bg, recs))
	}
	refused := func() {
		t.Helper()
		if _, err := l.Append(bg, []store.Record{rec(7)}); cluster.ReasonOf(err) != cluster.ReasonFrozen {
			t.Fatalf("an append in the middle of a fill: %v", err)
		}
	}
	refused()
	restore(15)
	if r := l.GoOn(9, 50, 5); r.Next != 5 || r.End != 5 || r.Filled {
		t.Fatalf("the follower would take its own records back: %+v", r)
	}
	s = openStore(t, fs.CrashClone(vfs.CrashCloneCfg{}), 2000)
	l = serve(t, s, 1)
	must.OK(t, l.BeginFill(bg, f)) // a retry
	refused()
	restore(25)
	putEach(t, l, 200, 203)
	if got := len(values(t, l)); got != 5+40+3 {
		t.Fatalf("%d records, want 48", got)
	}
	if r := l.GoOn(9, 50, 5); r.Next != 45 || r.End != 48 || !r.Filled || r.Missed != 0 {
		t.Fatalf("the follower resumes at %+v, want 45", r)
	}
	if r := l.GoOn(8, 50, 5); r.Next != 5 || r.End != 48 {
		t.Fatalf("another follower resumes at %+v, want 5", r)
	}
	if r := l.GoOn(9, 50, 2); r.Next != 2 || r.End != 5 {
		t.Fatalf("a follower that is behind reads %+v, want 2 to 5", r)
	}

	l.view.Lock()
	l.view.logStart = 47 // simulate retention
	l.view.Unlock()
	if r := l.GoOn(9, 50, 5); r.Next != 47 || r.Missed != 2 {
		t.Fatalf("the follower misses %+v, want 2 records: the others are its own", r)
	}
	if r := l.GoOn(8, 50, 5); r.Missed != 42 {
		t.Fatalf("another follower misses %+v, want 42 records", r)
	}
}

// If a full disk prevents saving a fill, the fill must be saved before any record is restored. Otherwise recovery could
// not tell which records were restored.
func TestFillIsSavedAfterAFullDisk(t *testing.T) {
	mem := vfs.NewCrashableMem()
	fs := &fullFS{FS: mem}
	l := openPart(t, openStore(t, fs, 0))
	putEach(t, l, 100, 105)
	full := func(change func() error) {
		t.Helper()
		fs.full = true
		for range 2 {
			if err := change(); !errors.Is(err, syscall.ENOSPC) {
				t.Fatalf("a full disk: %v", err)
			}
		}
		fs.full = false
	}
	restore := func() error { return l.AppendFill(bg, []store.Record{rec(1), rec(2)}) }
	afterCut := func(want Fill, restored uint64) {
		t.Helper()
		s := openStore(t, mem.CrashClone(vfs.CrashCloneCfg{}), 0)
		l := serve(t, s, 1)
		if f, n, ok := l.Filling(); !ok || f != want || n != restored {
			t.Errorf("%d records are back of %+v (%v), want %d of %+v", n, f, ok, restored, want)
		}
	}

	f := Fill{Child: 9, History: 50, At: 5, From: 10, Until: 20}
	full(func() error { return l.BeginFill(bg, f) })
	must.OK(t, restore())
	afterCut(f, 2)

	fs.full = true
	if err := l.SkipFill(3); !errors.Is(err, syscall.ENOSPC) {
		t.Fatalf("a full disk: %v", err)
	}
	full(restore)
	must.OK(t, restore())
	f.From += 3
	afterCut(f, 4)
}
