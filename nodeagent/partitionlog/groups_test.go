package partitionlog

import (
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/naradctl/naradctl-plane/internal/cluster"
	"github.com/naradctl/naradctl-plane/test/rig/must"
	"github.com/naradctl/naradctl-plane/transfer/store"
)

// A log recovers with fewer records than a group's stored position. The group must not skip the records appended next,
// and its lower commits must take effect and survive a restart.
func TestI4StoredPositionBeyondTheEnd(t *testing.T) {
	fs := vfs.NewMem()
	s := openStore(t, fs, 0)
	l := openPart(t, s)
	putEach(t, l, 0, 3)
	must.OK(t, l.Commit("g", 3, nil))
	dir := s.activeDir(part)
	must.OK(t, s.Shutdown())
	st, err := readState(fs, dir)
	must.OK(t, err)
	st.Groups[0].Offset = 100
	must.OK(t, writeState(fs, dir, st.encode()))
	want := func(l *Log, off cluster.Offset) {
		t.Helper()
		if got, _, ok := l.Position("g"); !ok || got != off {
			t.Fatalf("committed offset %d, %t; want %d", got, ok, off)
		}
	}
	reopen := func() *Log {
		t.Helper()
		return serve(t, openStore(t, fs, 0), 1)
	}
	l = reopen()
	want(l, 3)
	putEach(t, l, 0, 5)
	want(l, 3)
	must.OK(t, l.Commit("g", 4, nil))
	want(l, 4)
	want(reopen(), 4)
}

// A forced promotion reuses the offsets of the records that it lost. A group's old acknowledgements must not apply to
// the new records.
func TestI4AckedBeyondAPromotedEnd(t *testing.T) {
	src := openStore(t, vfs.NewMem(), 100)
	l := openPart(t, src)
	putEach(t, l, 0, 20)
	must.OK(t, l.Commit("g", 0, cluster.OffsetRanges{{From: 1, To: 20}}))
	m, err := src.Manifest(part, nil)
	must.OK(t, err)
	dst := openStore(t, vfs.NewMem(), 0)
	st, err := dst.Stage(bg, part, 5)
	must.OK(t, err)
	leo := cluster.Offset(0)
	for _, step := range []func() error{
		func() error { return st.Write(m.Files[0].Name, 0, content(t, src, m.Files[0])) },
		func() error { leo, err = st.FinalizeForced(bg, m); return err },
		func() error { return st.Install(store.Pending{MoveID: 5}) },
		func() error { return dst.ConfirmFlip(part, 5) },
		func() error { return dst.Open(part, 2) },
	} {
		must.OK(t, step())
	}
	if l, err = dst.Log(part); err != nil {
		t.Fatal(err)
	}
	put(t, l, rec(100))
	off, acked, _ := l.Position("g")
	if want := (cluster.OffsetRanges{{From: 1, To: leo}}); off != 0 || leo < 2 || !slices.Equal(acked, want) {
		t.Fatalf("promoted with %d records, the group is at %d and has acknowledged %v; want 0 and %v",
			leo, off, acked, want)
	}
}

// The number of acknowledged ranges is limited, because every commit writes them all.
func TestAckedRangesAreBounded(t *testing.T) {
	l := openPart(t, openStore(t, vfs.NewMem(), 0))
	put(t, l, make([]store.Record, 3*MaxAckedRanges)...)
	var acked cluster.OffsetRanges
	for k := range cluster.Offset(MaxAckedRanges + 10) {
		acked = acked.Add(2*k + 1)
	}
	total := 0
	for k := range maxPartitionRanges/MaxAckedRanges + 2 {
		group := fmt.Sprint("g", k)
		for range 2 { // a repeated commit must not count twice against the limit
			must.OK(t, l.Commit(group, 0, acked))
		}
		_, got, _ := l.Position(group)
		if total += len(got); !slices.Equal(got, acked[:len(got)]) || len(got) > MaxAckedRanges {
			t.Fatalf("group %s has %d ranges, want the first ones", group, len(got))
		}
	}
	if total != maxPartitionRanges {
		t.Errorf("%d ranges of all groups, want %d", total, maxPartitionRanges)
	}
}

// A group expires after ExpireGroups of idle time, counted only while its partition is open. Restarts and crashes
// preserve the idle time approximately, and using the group resets it.
func TestIdleGroupsExpire(t *testing.T) {
	const after = 10 * time.Hour
	now := time.Hour
	fs := vfs.NewCrashableMem()
	var l *Log
	var s *Store
	open := func() {
		t.Helper()
		s = openWith(t, Options{FS: fs, ExpireGroups: after, Uptime: func() time.Duration { return now }})
		l = openPart(t, s)
	}
	pass := func(d time.Duration) {
		t.Helper()
		for end := now + d; now < end; {
			now += 10 * time.Minute
			must.OK(t, s.EnforceRetention())
		}
	}
	names := func() (out []string) {
		for _, g := range l.Groups() {
			out = append(out, g.Name)
		}
		slices.Sort(out)
		return out
	}
	want := func(when string, want ...string) {
		t.Helper()
		if got := names(); !slices.Equal(got, want) {
			t.Fatalf("%s: groups %q, want %q", when, got, want)
		}
	}
	open()
	for _, g := range []string{"idle", "used"} {
		must.OK(t, l.Commit(g, 0, nil))
	}
	pass(6 * time.Hour)
	must.OK(t, s.Shutdown())
	now = 0 // uptime restarts with each process
	open()
	pass(3 * time.Hour)
	want("after 9 hours and a restart", "idle", "used")
	l.Use("used")
	fs = fs.CrashClone(vfs.CrashCloneCfg{}) // Use must be durable as soon as it returns
	open()
	pass(2 * time.Hour)
	want("after 11 hours", "used")
	pass(7 * time.Hour)
	want("9 hours after it was used", "used")
	pass(2 * time.Hour)
	want("11 hours after it was used")
}

// Clients can name any partition, so looking up an unknown one must not allocate a partitionState.
func TestUnknownPartitionsAllocateNoSlots(t *testing.T) {
	s := openStore(t, vfs.NewMem(), 0)
	for i := range uint32(100) {
		if _, err := s.Log(cluster.PartitionID{Topic: 99, Index: i}); cluster.ReasonOf(err) != cluster.ReasonNotOwner {
			t.Fatalf("got %v, want NOT_OWNER", err)
		}
	}
	if n := len(s.allStates()); n != 0 {
		t.Fatalf("%d partitions are remembered", n)
	}
}
