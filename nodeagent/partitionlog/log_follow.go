package partitionlog

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"

	"github.com/naradctl/naradctl-plane/internal/cluster"
	"github.com/naradctl/naradctl-plane/transfer/store"
)

// A follower log holds exactly the records of its parent, in order, so its position in the parent can be derived from
// its own length. A mark maps one of the follower's offsets to an offset in one of the parent's histories; contiguous
// appends need no new mark. If a crash or a promotion removes records, the position moves back with them.
//
// A log begins a new history when it starts to reuse offsets. The history's number is the move ID of the forced
// promotion, or the identity of the copy that replaced a lost one; the first history is zero. A divergence records the
// first reused offset.
//
// Marks and divergences are notes, as are holds (Log.Hold), fills (Fill), gaps and notices (log_gaps.go), and exact
// losses (log_backlog.go). A note is stored as a consumer group with a name that clients cannot use. The state files
// and manifests of every release carry groups, so notes always move with the partition.
const (
	markPrefix       = "/mark/"
	divergencePrefix = "/parted/"
	holdPrefix       = "/hold/"
	fillPrefix       = "/fill/"
)

// isNote reports whether a group name is an internal note, not a consumer group.
func isNote(group string) bool { return strings.HasPrefix(group, "/") }

// maxMarks limits how many earlier marks are retained. They are needed when a promotion truncates the log to before the
// newest mark.
const maxMarks = 32

// Mark maps a follower's offsets to those of its parent.
type Mark struct {
	// The follower's records starting at At are the parent's records starting at From in History.
	At      cluster.Offset
	History uint64
	From    cluster.Offset
	// Missed counts the records before At that the parent deleted before they were copied.
	Missed uint64
}

func (m Mark) String() string {
	return fmt.Sprintf("%s%d/%d/%d/%d", markPrefix, m.At, m.History, m.From, m.Missed)
}

func parseMark(group string) (m Mark, ok bool) {
	_, err := fmt.Sscanf(group, markPrefix+"%d/%d/%d/%d", &m.At, &m.History, &m.From, &m.Missed)
	return m, err == nil
}

type divergence struct {
	history uint64
	at      cluster.Offset
}

func (p divergence) String() string { return fmt.Sprintf("%s%d/%d", divergencePrefix, p.history, p.at) }

func parseDivergence(group string) (p divergence, ok bool) {
	_, err := fmt.Sscanf(group, divergencePrefix+"%d/%d", &p.history, &p.at)
	return p, err == nil
}

// marksLocked returns the marks, sorted by At.
func (l *Log) marksLocked() []Mark {
	var out []Mark
	for name := range l.view.groups {
		if m, ok := parseMark(name); ok {
			out = append(out, m)
		}
	}
	slices.SortFunc(out, func(a, b Mark) int { return cmp.Compare(a.At, b.At) })
	return out
}

// Followed returns a follower's position: the next record to copy is at From in History, and At is the follower's own
// end. It returns false if the log has not started following.
func (l *Log) Followed() (Mark, bool) {
	l.view.RLock()
	defer l.view.RUnlock()
	for _, m := range slices.Backward(l.marksLocked()) {
		// Invariant I2: records beyond the high watermark are cut before the next append, so they must be copied again.
		if m.At <= l.view.hwm {
			m.From, m.At = m.From+l.view.hwm-m.At, l.view.hwm
			return m, true
		}
	}
	return Mark{At: l.view.hwm}, false
}

// Follow durably records a mark. Call it before appending records that do not directly follow the previous ones in the
// parent.
func (l *Log) Follow(m Mark) error {
	if err := l.usable(); err != nil {
		return err
	}
	return l.change(context.Background(), func() error { return l.saveMark(m) })
}

func (l *Log) saveMark(m Mark) error {
	var marks []Mark
	err := l.save(l.changedState(func() {
		marks = l.marksLocked()
		for i, old := range marks {
			if old.At >= m.At || i < len(marks)-maxMarks {
				l.view.deleteGroup(old.String())
			}
		}
		l.view.setGroup(m.String(), position{used: l.view.written})
	}))
	if err != nil { // roll back, so that a retry saves the mark again before appending
		l.changedState(func() {
			l.view.deleteGroup(m.String())
			for _, old := range marks {
				l.view.setGroup(old.String(), position{used: l.view.written})
			}
		})
	}
	return err
}

// Reading is the range of a parent log that a follower should read next.
type Reading struct {
	// History is the parent's current history, which reuses the offsets starting at Parted.
	History uint64
	Parted  cluster.Offset
	// The follower may read [Next, End). Missed counts the unread records before Next that have been deleted.
	Next, End cluster.Offset
	Missed    uint64
	// Filled means that the records lost at Parted have been restored from this follower.
	Filled bool
}

// GoOn returns the range to read next for a follower that has read the given history up to the offset from. If the log
// has diverged since, reading resumes at the divergence, because later offsets now hold different records. Records that
// were restored from this follower are skipped.
func (l *Log) GoOn(follower cluster.TopicID, history uint64, from cluster.Offset) Reading {
	l.view.RLock()
	defer l.view.RUnlock()
	var r Reading
	for name := range l.view.groups {
		p, ok := parseDivergence(name)
		if !ok {
			continue
		}
		if p.history >= r.History {
			r.History, r.Parted = p.history, p.at
		}
		if p.history > history {
			from = min(from, p.at)
		}
	}
	r.Next, r.End = min(max(from, l.view.logStart), l.view.hwm), l.view.hwm
	from, until := min(from, r.Next), r.Next
	gone := until - from
	for _, f := range l.fillsLocked() {
		if f.Child != follower {
			continue
		}
		done := f.end() <= l.view.hwm
		own := min(until, f.end())
		gone -= own - min(own, max(from, f.At)) // the follower already has the records that came from it
		r.Filled = r.Filled || done && f.History == r.History
		switch {
		case r.Next < f.At:
			r.End = min(r.End, f.At)
		case r.Next < f.end() && done:
			r.Next = f.end()
		case r.Next < f.end():
			r.Next, r.End = f.At, f.At
		}
	}
	if gone < renumberStride/4 { // a larger gap means that the log was renumbered, and the follower reads it all again
		r.Missed = uint64(gone)
	}
	return r
}

// Hold keeps the records starting at from beyond their retention, for a follower topic; see Options.FollowHold.
func (l *Log) Hold(follower cluster.TopicID, from cluster.Offset) error {
	name := fmt.Sprintf("%s%d", holdPrefix, follower)
	return l.change(context.Background(), func() error {
		l.view.Lock()
		old, ok := l.view.groups[name]
		if ok && old.offset == from {
			l.view.Unlock()
			return nil
		}
		l.view.setGroup(name, position{offset: from, used: l.view.written})
		l.view.seq++
		seq := l.view.seq
		l.view.Unlock()
		return l.save(seq)
	})
}

func parseHold(group string) (follower cluster.TopicID, ok bool) {
	_, err := fmt.Sscanf(group, holdPrefix+"%d", &follower)
	return follower, err == nil
}

// dropObsoleteHolds drops the holds of topics that no longer follow this one.
func (l *Log) dropObsoleteHolds() {
	l.view.Lock()
	defer l.view.Unlock()
	for name := range l.view.groups {
		if id, ok := parseHold(name); ok && !l.store.opts.Follows(id, l.p.Topic) {
			l.view.deleteGroup(name)
			l.view.seq++ // persisted by the next save
		}
	}
}

// lowestHold returns the lowest offset retained for any current follower, or false if no follower has a hold.
func (l *Log) lowestHold() (from cluster.Offset, any bool) {
	l.view.RLock()
	defer l.view.RUnlock()
	for name, g := range l.view.groups {
		if id, ok := parseHold(name); ok && l.store.opts.Follows(id, l.p.Topic) && (!any || g.offset < from) {
			from, any = g.offset, true
		}
	}
	return from, any
}

// droppable returns how many of the first n segments retention may delete, given the followers' holds.
func (l *Log) droppable(segs []*segment, n int) int {
	from, any := l.lowestHold()
	if !any {
		return n
	}
	retained := cluster.Bytes(0)
	for i := n - 1; i >= 0 && segs[i+1].base > from; i-- {
		if retained += cluster.Bytes(segs[i].size); retained > l.store.opts.FollowHold {
			return i + 1
		}
		n = i
	}
	return n
}

// shiftNote returns a group's name after renumbering. The offsets in the names of marks, fills and gaps are shifted;
// all other names are unchanged.
func shiftNote(group string, by cluster.Offset) string {
	if f, ok := parseFill(group); ok {
		f.At += by
		return f.String()
	}
	if g, ok := parseGap(group); ok {
		g.From, g.To = g.From+by, g.To+by
		return g.String()
	}
	if m, ok := parseMark(group); ok {
		m.At += by
		return m.String()
	}
	return group
}

// maxDivergences limits how many divergences a log remembers.
const maxDivergences = 32

// addDivergence adds a divergence to the groups of a copy that begins a new history. Beyond maxDivergences, the two
// oldest are merged at the lower offset, so a follower of either may read some records twice.
func addDivergence(groups []store.GroupOffset, now divergence) []store.GroupOffset {
	all := []divergence{now}
	out := slices.DeleteFunc(slices.Clone(groups), func(g store.GroupOffset) bool {
		p, ok := parseDivergence(g.Group)
		if ok && p.history != now.history {
			all = append(all, p)
		}
		return ok
	})
	slices.SortFunc(all, func(a, b divergence) int { return cmp.Compare(a.history, b.history) })
	for len(all) > maxDivergences {
		all[1].at = min(all[0].at, all[1].at)
		all = all[1:]
	}
	for _, p := range all {
		out = append(out, store.GroupOffset{Group: p.String()})
	}
	slices.SortFunc(out, func(a, b store.GroupOffset) int { return strings.Compare(a.Group, b.Group) })
	return out
}
