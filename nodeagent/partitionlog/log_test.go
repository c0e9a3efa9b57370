package partitionlog

import (
	"context"
	"errors"
	"path"
	"sync/atomic"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/cockroachdb/pebble/v2/vfs/errorfs"

	"github.com/naradctl/naradctl-plane/internal/cluster"
	"github.com/naradctl/naradctl-plane/test/rig/must"
	"github.com/naradctl/naradctl-plane/transfer/store"
)

// stallingLog returns a log whose next segment sync after arm closes stalled, and then blocks until release is closed.
func stallingLog(t *testing.T) (s *Store, l *Log, arm func(), stalled, release chan struct{}) {
	t.Helper()
	var armed atomic.Bool
	stalled, release = make(chan struct{}), make(chan struct{})
	s = openStore(t, errorfs.Wrap(vfs.NewMem(), errorfs.InjectorFunc(func(op errorfs.Op) error {
		if op.Kind == errorfs.OpFileSyncData && path.Ext(op.Path) == segmentSuffix &&
			armed.CompareAndSwap(true, false) {
			close(stalled)
			<-release
		}
		return nil
	})), 0)
	return s, openPart(t, s), func() { armed.Store(true) }, stalled, release
}

// An append passes the freeze check and then stalls in its sync. The freeze waits for it and the manifest includes it,
// while later appends are refused.
func TestLateWriter(t *testing.T) {
	s, l, arm, stalled, release := stallingLog(t)
	token := store.FreezeToken{MoveID: 1, Handoff: 1}
	arm()
	first, frozen := make(chan error, 1), make(chan error, 1)
	go func() { _, err := l.Append(bg, []store.Record{rec(0)}); first <- err }()
	<-stalled
	// A cancelled freeze leaves the log unfrozen.
	short, cancel := context.WithCancel(bg)
	cancel()
	if err := s.Freeze(short, part, token); !errors.Is(err, context.Canceled) {
		t.Fatalf("freeze while an append stalls, given up: %v", err)
	}
	if l.Frozen() != nil {
		t.Fatal("frozen by a freeze that did not succeed")
	}
	// An append that is cancelled while queued is not written.
	if _, err := l.Append(short, []store.Record{rec(9)}); !errors.Is(err, context.Canceled) {
		t.Fatalf("append that was given up: %v", err)
	}
	go func() { frozen <- s.Freeze(bg, part, token) }()
	for l.Frozen() == nil {
		select {
		case err := <-frozen:
			t.Fatalf("freeze returned while an append was in progress: %v", err)
		default:
		}
	}
	if _, err := l.Append(bg, []store.Record{rec(1)}); cluster.ReasonOf(err) != cluster.ReasonFrozen {
		t.Fatalf("append after the freeze has begun: %v, want FROZEN", err)
	}
	close(release)
	if err := <-first; err != nil {
		t.Fatalf("append that stalled: %v", err)
	}
	must.OK(t, <-frozen)
	if m, err := s.Manifest(part, nil); err != nil || m.HWM != 1 || m.LEO != 1 {
		t.Fatalf("manifest %+v, %v; want exactly the record that was acknowledged", m, err)
	}
}

// Close lets the append in progress finish, fails queued appends with NOT_OWNER, and wakes the callers of Changed.
func TestCloseWaitsForTheAppendInProgress(t *testing.T) {
	s, l, arm, stalled, release := stallingLog(t)
	arm()
	first, second, closed := make(chan error, 1), make(chan error, 1), make(chan error, 1)
	go func() { _, err := l.Append(bg, []store.Record{rec(0)}); first <- err }()
	<-stalled
	go func() { _, err := l.Append(bg, []store.Record{rec(1)}); second <- err }()
	go func() { closed <- s.Close(part) }()
	if err := <-second; cluster.ReasonOf(err) != cluster.ReasonNotOwner {
		t.Fatalf("waiting append: %v, want NOT_OWNER", err)
	}
	close(release)
	must.OK(t, errors.Join(<-first, <-closed))
	<-l.Changed()
	if _, err := l.Read(0, 1, 1); cluster.ReasonOf(err) != cluster.ReasonNotOwner {
		t.Fatalf("read of a closed log: %v, want NOT_OWNER", err)
	}
	if err := l.Commit("g", 1, nil); cluster.ReasonOf(err) != cluster.ReasonNotOwner {
		t.Fatalf("committed offset of a closed log: %v, want NOT_OWNER", err)
	}
}

// A delayed Open with an older epoch does not lower the log's epoch.
func TestLateOpeningKeepsTheEpoch(t *testing.T) {
	s, l, _, _, _ := stallingLog(t)
	for _, epoch := range []cluster.Epoch{9, 4} {
		must.OK(t, s.Open(part, epoch))
		if l.Epoch() != 9 {
			t.Errorf("after an opening with epoch %d the log has %d", epoch, l.Epoch())
		}
	}
}

func TestLimits(t *testing.T) {
	l := openPart(t, openStore(t, vfs.NewMem(), 0))
	big := store.Record{Value: make([]byte, cluster.MaxRecordBytes)}
	for what, recs := range map[string][]store.Record{
		"a value that is too long": {{Key: []byte("k"), Value: big.Value}},
		"a key that is too long":   {{Key: make([]byte, cluster.MaxKeyBytes+1)}},
		"too much at once": append(make([]store.Record, 40), big, big, big, big, big, big, big, big, big, big,
			big, big, big, big, big, big, big, big, big, big, big, big, big, big, big, big, big, big, big,
			big, big, big),
	} {
		if _, err := l.Append(bg, recs); cluster.ReasonOf(err) != cluster.ReasonLimit {
			t.Errorf("append of %s: %v, want LIMIT", what, err)
		}
	}
	if _, err := l.Append(bg, nil); cluster.ReasonOf(err) != cluster.ReasonInvalid {
		t.Errorf("append of nothing: %v, want INVALID", err)
	}
	if err := l.Commit("no group", 1, nil); cluster.ReasonOf(err) != cluster.ReasonInvalid {
		t.Errorf("a group with a bad name: %v, want INVALID", err)
	}
	if l.LEO() != 0 {
		t.Fatalf("LEO %d after refused appends", l.LEO())
	}
	// A record of the maximum size can be read back, even if it exceeds maxBytes.
	changed := l.Changed()
	put(t, l, rec(0), big, rec(2))
	<-changed
	got, err := l.Read(1, 10, 10)
	if err != nil || len(got) != 1 || len(got[0].Value) != len(big.Value) {
		t.Fatalf("%d records, %v; want the one large record", len(got), err)
	}
}
