package partitionlog

import (
	"encoding/json"
	"fmt"
	"maps"
	"slices"
	"sync/atomic"
	"time"

	"github.com/naradctl/naradctl-plane/internal/cluster"
	"github.com/naradctl/naradctl-plane/transfer/store"
)

// This file audits consumer groups, whose positions change on both nodes. The source accepts commits until the old copy
// closes, and the destination as soon as the new copy opens. The destination's first positions must therefore lie
// between the source's positions at the freeze and the source's final positions.

// groupSnapshots holds a partition's snapshots for the audits of its latest moves. It is not stored: a crash can lose a
// commit that the manifest had, so the state file is no upper bound after a restart.
type groupSnapshots struct {
	// frozen is taken at the latest freeze, and opened when a move's copy is first opened.
	frozen, opened atomic.Pointer[groupSnapshot]
	// confirmed is the move whose copy has yet to be opened. Guarded by opMu.
	confirmed cluster.MoveID
}

// groupSnapshot is the consumer groups and notes of a log at one moment. Its JSON form is exchanged between releases.
type groupSnapshot struct {
	token store.FreezeToken
	// uptime is when the source took the snapshot.
	uptime time.Duration
	HWM    cluster.Offset    `json:"hwm"`
	Groups map[string]cursor `json:"groups"`
	// Idle holds the time that counts towards each group's expiry, unless it is zero.
	Idle map[string]time.Duration `json:"idle,omitempty"`
}

// cursor is the records that a group has acknowledged: all below Offset, and Acked.
type cursor struct {
	Offset cluster.Offset       `json:"offset"`
	Acked  cluster.OffsetRanges `json:"acked,omitempty"`
}

// cursorsOf returns the positions that a log with this state serves. Each is raised to the log start, because a note
// that was added to a closed copy, as by a forced promotion, is stored with offset zero.
func cursorsOf(st *state) map[string]cursor {
	out := make(map[string]cursor, len(st.Groups))
	for _, g := range st.Groups {
		out[g.Group] = cursor{Offset: max(g.Offset, st.LogStart)}
	}
	for _, g := range st.Progress {
		out[g.Group] = cursor{out[g.Group].Offset, g.Acked}
	}
	return out
}

// idleTimes returns groupSnapshot.Idle. It reads memory, because the state file lags behind by design.
func idleTimes(l *Log) map[string]time.Duration {
	now, out := l.store.opts.Uptime(), map[string]time.Duration{}
	l.view.RLock()
	defer l.view.RUnlock()
	for name, g := range l.view.groups {
		if idle := g.idleAt(now); idle > 0 && !isNote(name) {
			out[name] = idle
		}
	}
	return out
}

// noteFrozen reads the state file of a log that was just frozen, before its final manifest.
func (w *groupSnapshots) noteFrozen(l *Log, token store.FreezeToken) {
	if last := w.frozen.Load(); token.Handoff == cluster.FenceHandoff || last != nil && last.token == token {
		return
	}
	w.frozen.Store(nil)
	if l.saveFailed.Load() {
		return // the file is no bound: the log may serve a reset or a deletion that a full disk left out of the file
	}
	if st, err := readState(l.store.reads, l.dir); err == nil {
		w.frozen.Store(&groupSnapshot{
			token: token, uptime: l.store.opts.Uptime(), HWM: l.HWM(), Groups: cursorsOf(st), Idle: idleTimes(l),
		})
	}
}

// noteOpened records the group positions of a newly opened log, before any client can change a position.
func (w *groupSnapshots) noteOpened(l *Log) {
	if w.confirmed == 0 || store.Identity(w.confirmed) != l.copyID {
		return
	}
	r := &groupSnapshot{token: store.FreezeToken{MoveID: w.confirmed}, HWM: l.HWM(), Groups: map[string]cursor{}}
	l.view.RLock()
	names := slices.Collect(maps.Keys(l.view.groups))
	l.view.RUnlock()
	for _, name := range names {
		if offset, acked, ok := l.Position(name); ok {
			r.Groups[name] = cursor{offset, acked}
		}
	}
	r.Idle, w.confirmed = idleTimes(l), 0
	w.opened.Store(r)
}

// encodeFor returns the snapshot as JSON, or nil if r is nil or belongs to another move.
func (r *groupSnapshot) encodeFor(move cluster.MoveID) ([]byte, error) {
	if r == nil || r.token.MoveID != move {
		return nil, nil
	}
	return json.Marshal(r)
}

// AuditOpened implements store.SourceAuditor.
func (s *Store) AuditOpened(
	p cluster.PartitionID, id store.Identity, move cluster.MoveID, opened []byte,
) (found []store.Mismatch, skipping []store.GroupOffset, _ error) {
	frozen := s.stateOf(p).snapshots.frozen.Load()
	if len(opened) == 0 || frozen == nil || frozen.token.MoveID != move {
		return nil, nil, nil
	}
	var arrived groupSnapshot
	if err := json.Unmarshal(opened, &arrived); err != nil {
		return nil, nil, fmt.Errorf("decode the destination's consumer groups: %w", err)
	}
	err := s.withClosedCopy(p, id, func(c closedCopy) error {
		last, err := readState(s.reads, c.dir)
		if err != nil {
			return nil // as with a damaged segment, the source has nothing to compare or to offer
		}
		found, skipping = compareGroups(frozen.Groups, cursorsOf(last), arrived.Groups)
		return nil
	})
	found = append(found, compareIdle(frozen, &arrived, s.opts.Uptime()-frozen.uptime)...)
	// The comparison of records does not notice additional ones, which look like the owner's own appends.
	if arrived.HWM != frozen.HWM {
		found = append(found, store.Mismatch{
			Detail: fmt.Sprintf("the log arrived with the end offset %d instead of %d", arrived.HWM, frozen.HWM),
		})
	}
	return found, skipping, err
}

// compareIdle finds the groups that have aged by more than the time elapsed since the freeze.
func compareIdle(frozen, arrived *groupSnapshot, elapsed time.Duration) (found []store.Mismatch) {
	const slack = 2 * time.Minute // idle times are rounded down to minutes, and the two clocks may drift
	for _, name := range slices.Sorted(maps.Keys(arrived.Idle)) {
		if got, want := arrived.Idle[name], frozen.Idle[name]; got > want+elapsed+slack {
			found = append(found, store.Mismatch{File: "group " + name, Detail: fmt.Sprintf(
				"arrived at offset %d as idle for %s instead of %s, so the owner would expire it early",
				arrived.Groups[name].Offset, got, want)})
		}
	}
	return found
}

// compareGroups checks the groups that arrived against the source's at its freeze and at its close. skipping lists the
// groups that arrived past an unacknowledged record, each with its final offset on the source.
func compareGroups(frozen, closed, arrived map[string]cursor) (found []store.Mismatch, skipping []store.GroupOffset) {
	for _, name := range slices.Sorted(maps.Keys(closed)) {
		last := closed[name]
		first, existed := frozen[name]
		got, there := arrived[name]
		add := func(format string, args ...any) {
			found = append(found, store.Mismatch{File: "group " + name, Detail: fmt.Sprintf(format, args...)})
		}
		unchanged := existed && first.Offset == last.Offset && slices.Equal(first.Acked, last.Acked)
		if !there && existed {
			add("missing on the destination")
		}
		if !there || isNote(name) && !unchanged || last.Offset < first.Offset { // the latter was created again
			continue
		}
		if at, skips := got.firstBeyond(last, unchanged); skips {
			add("arrived past record %d, which it has not acknowledged", at)
			if !isNote(name) {
				skipping = append(skipping, store.GroupOffset{Group: name, Offset: last.Offset})
			}
		} else if got.Offset < first.Offset {
			add("arrived at offset %d instead of %d", got.Offset, first.Offset)
		} else if at, lost := last.firstBeyond(got, true); lost && unchanged {
			add("arrived without its acknowledgement of record %d", at)
		}
	}
	// No group can be deleted during a freeze, so the last state has all those of the final manifest.
	for _, name := range slices.Sorted(maps.Keys(arrived)) {
		if _, exists := closed[name]; !exists && !isNote(name) {
			found = append(found, store.Mismatch{File: "group " + name, Detail: fmt.Sprintf(
				"arrived at offset %d, although the source has deleted it", arrived[name].Offset)})
		}
	}
	return found, skipping
}

// firstBeyond returns the first record that c has acknowledged and other has not. Unless complete is set, other may
// have lost its highest ranges (see MaxAckedRanges), so offsets beyond the last range of other do not count.
func (c cursor) firstBeyond(other cursor, complete bool) (cluster.Offset, bool) {
	if c.Offset > other.Offset {
		return other.Offset, true
	}
	for _, r := range c.Acked {
		free, _ := other.Acked.Next(max(r.From, other.Offset), r.To)
		if n := len(other.Acked); free < r.To && (complete || n > 0 && free < other.Acked[n-1].To) {
			return free, true
		}
	}
	return 0, false
}
