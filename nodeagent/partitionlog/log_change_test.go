package partitionlog

import (
	"runtime"
	"sync/atomic"
	"testing"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/google/go-cmp/cmp"

	"github.com/naradctl/naradctl-plane/internal/cluster"
	"github.com/naradctl/naradctl-plane/test/rig/must"
	"github.com/naradctl/naradctl-plane/transfer/store"
)

// Each change leaves the final manifest as it is, and takes effect after the thaw.
func TestAFreezeRefusesChanges(t *testing.T) {
	fill := Fill{Child: 2, History: 1, Until: 5}
	for name, c := range map[string]struct {
		prepare, change func(*Log) error
		periodic        bool
	}{
		"delete a group": {change: func(l *Log) error { _, err := l.DeleteGroup("g"); return err }},
		"reset a group":  {change: func(l *Log) error { _, err := l.ResetGroup("g", 0, false); return err }},
		"follow":         {change: func(l *Log) error { return l.Follow(Mark{At: 1, From: 9}) }},
		"hold":           {change: func(l *Log) error { return l.Hold(2, 1) }},
		"note gaps":      {change: func(l *Log) error { return l.NoteGaps([]store.Record{{Time: placeholderTime}}) }},
		"begin a fill":   {change: func(l *Log) error { return l.BeginFill(bg, fill) }},
		"append to a fill": {
			prepare: func(l *Log) error { return l.BeginFill(bg, fill) },
			change:  func(l *Log) error { return l.AppendFill(bg, []store.Record{rec(1)}) },
		},
		"shorten a fill": {
			prepare: func(l *Log) error { return l.BeginFill(bg, fill) },
			change:  func(l *Log) error { return l.SkipFill(2) },
		},
		"expire groups": {periodic: true, change: func(l *Log) error { return l.expireGroups(time.Hour) }},
		"expire records": {periodic: true, change: func(l *Log) error {
			l.SetRetention(time.Hour)
			return l.enforceRetention()
		}},
	} {
		t.Run(name, func(t *testing.T) {
			var uptime atomic.Int64
			s := openWith(t, Options{FS: vfs.NewMem(), Uptime: func() time.Duration {
				return time.Duration(uptime.Load())
			}})
			l := openPart(t, s)
			put(t, l, store.Record{Time: 1, Value: []byte("expired")})
			must.OK(t, l.Commit("g", 1, nil))
			if c.prepare != nil {
				must.OK(t, c.prepare(l))
			}
			uptime.Store(int64(2 * time.Hour))
			manifest := func() store.Manifest {
				m, err := s.Manifest(part, nil)
				must.OK(t, err)
				return m
			}
			token := store.FreezeToken{MoveID: 9, Handoff: 1}
			must.OK(t, s.Freeze(bg, part, token))
			final := manifest()
			if err := c.change(l); c.periodic && err != nil ||
				!c.periodic && cluster.ReasonOf(err) != cluster.ReasonFrozen {
				t.Errorf("during the freeze: %v", err)
			}
			if diff := cmp.Diff(final, manifest()); diff != "" {
				t.Errorf("the frozen log has changed:\n%s", diff)
			}
			must.OK(t, s.Thaw(part, token))
			must.OK(t, c.change(l))
			if cmp.Equal(final, manifest()) {
				t.Error("nothing has changed after the thaw")
			}
		})
	}
}

// A change that waits for the write lock is refused by a freeze that begins meanwhile.
func TestAFreezeOvertakesAWaitingChange(t *testing.T) {
	s, l, arm, stalled, release := stallingLog(t)
	arm()
	appended, begun, frozen := make(chan error), make(chan error), make(chan error)
	go func() { _, err := l.Append(bg, []store.Record{rec(0)}); appended <- err }()
	<-stalled
	go func() { begun <- l.BeginFill(bg, Fill{Child: 2, History: 1, Until: 5}) }()
	for !l.isFilling() {
		runtime.Gosched()
	}
	go func() { frozen <- s.Freeze(bg, part, store.FreezeToken{MoveID: 9, Handoff: 1}) }()
	for l.Frozen() == nil {
		runtime.Gosched()
	}
	close(release)
	must.OK(t, <-appended)
	must.OK(t, <-frozen)
	if err := <-begun; cluster.ReasonOf(err) != cluster.ReasonFrozen || l.isFilling() {
		t.Errorf("got %v, want FROZEN and no fill", err)
	}
}

func TestI10ADeletionNeedsTheLease(t *testing.T) {
	s := openWith(t, Options{FS: vfs.NewMem(), Lease: func() bool { return false }})
	l := openPart(t, s)
	must.OK(t, l.Commit("g", 0, nil))
	s.SetOutbound(part, true)
	if _, err := l.DeleteGroup("g"); cluster.ReasonOf(err) != cluster.ReasonNoLeader {
		t.Errorf("got %v, want NO_LEADER", err)
	}
}
