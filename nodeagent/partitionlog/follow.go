package partitionlog

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	"github.com/naradctl/naradctl-plane/internal/cluster"
	"github.com/naradctl/naradctl-plane/transfer/store"
)

// A log that follows another one holds that one's records, in order, and nothing else. So how far it is follows from
// its own length: a mark says which record of which history the record at an offset of its own was, and appending more
// writes no mark. A crash or a promotion that takes records away takes the position back with them.
//
// A history is the move of the last forced promotion, or the identity of the copy that began anew, or zero: from then
// on offsets are given out a second time. A parting says from which.
//
// Marks, partings and holds are kept as groups whose names no client can give. So the files and manifests of every
// version carry them, and they go along with each move.
const (
	markPrefix    = "/mark/"
	partingPrefix = "/parted/"
	holdPrefix    = "/hold/"
	fillPrefix    = "/fill/"
)

// isNote says that a group is none, but something that the log remembers for itself.
func isNote(group string) bool { return strings.HasPrefix(group, "/") }

// maxMarks bounds what is remembered of earlier marks. They matter when a promotion takes the log back behind the
// newest.
const maxMarks = 32

// Mark says where a following log has its records from.
type Mark struct {
	// At is the log's own offset from which on its records are those of History from From on.
	At      cluster.Offset
	History uint64
	From    cluster.Offset
	// Missed counts records that were gone from the followed log before they were taken, up to At.
	Missed uint64
}

func (m Mark) String() string {
	return fmt.Sprintf("%s%d/%d/%d/%d", markPrefix, m.At, m.History, m.From, m.Missed)
}

func parseMark(group string) (m Mark, ok bool) {
	_, err := fmt.Sscanf(group, markPrefix+"%d/%d/%d/%d", &m.At, &m.History, &m.From, &m.Missed)
	return m, err == nil
}

type parting struct {
	history uint64
	at      cluster.Offset
}

func (p parting) String() string { return fmt.Sprintf("%s%d/%d", partingPrefix, p.history, p.at) }

func parseParting(group string) (p parting, ok bool) {
	_, err := fmt.Sscanf(group, partingPrefix+"%d/%d", &p.history, &p.at)
	return p, err == nil
}

// marksLocked returns the marks by At.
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

// Followed says how far a following log is: its next record is the one of History at From. At is its own end. False
// when it has taken nothing yet.
func (l *Log) Followed() (Mark, bool) {
	l.view.RLock()
	defer l.view.RUnlock()
	for _, m := range slices.Backward(l.marksLocked()) {
		// Invariant I2: what lies beyond the high watermark is cut before the next append, and has to be taken again.
		if m.At <= l.view.hwm {
			m.From, m.At = m.From+l.view.hwm-m.At, l.view.hwm
			return m, true
		}
	}
	return Mark{At: l.view.hwm}, false
}

// Follow notes durably, before anything is appended, that the next records are others than the ones after the last.
func (l *Log) Follow(m Mark) error {
	if err := l.usable(); err != nil {
		return err
	}
	var marks []Mark
	err := l.save(l.changedState(func() {
		marks = l.marksLocked()
		for i, old := range marks {
			if old.At >= m.At || i < len(marks)-maxMarks {
				l.forgetLocked(old.String())
			}
		}
		l.setGroupLocked(m.String(), position{used: l.view.written})
	}))
	if err != nil { // the next attempt must note it again, and not append without it
		l.changedState(func() {
			l.forgetLocked(m.String())
			for _, old := range marks {
				l.setGroupLocked(old.String(), position{used: l.view.written})
			}
		})
	}
	return err
}

// Reading is where a follower reads on.
type Reading struct {
	// History is the present one, which gives offsets out again from Parted on.
	History uint64
	Parted  cluster.Offset
	// The follower may read from Next on, up to End. Missed counts the records before Next that are gone.
	Next, End cluster.Offset
	Missed    uint64
	// Filled says that what was lost at Parted has come back from this follower.
	Filled bool
}

// GoOn says where to read on for a topic that has read a history up to an offset: in the present one, from where the
// two part. What was read of the old one beyond that is another record now. What the log has got back from that topic
// is passed over.
func (l *Log) GoOn(follower cluster.TopicID, history uint64, from cluster.Offset) Reading {
	l.view.RLock()
	defer l.view.RUnlock()
	var r Reading
	for name := range l.view.groups {
		p, ok := parseParting(name)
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
		gone -= own - min(own, max(from, f.At)) // what came from that topic is not missing there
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
	if gone < renumberStride/4 { // otherwise the records have other offsets now, and all come again
		r.Missed = uint64(gone)
	}
	return r
}

// Hold keeps records from an offset on beyond their retention, for a topic that follows; see Options.FollowHold.
func (l *Log) Hold(follower cluster.TopicID, from cluster.Offset) error {
	if err := l.checkOpen(); err != nil {
		return err
	}
	name := fmt.Sprintf("%s%d", holdPrefix, follower)
	l.view.Lock()
	old, ok := l.view.groups[name]
	if ok && old.offset == from {
		l.view.Unlock()
		return nil
	}
	l.setGroupLocked(name, position{offset: from, used: l.view.written})
	l.view.seq++
	seq := l.view.seq
	l.view.Unlock()
	return l.save(seq)
}

// held drops the holds of topics that don't follow any more, and returns from where on the others want the records.
func (l *Log) held() (from cluster.Offset, any bool) {
	l.view.Lock()
	defer l.view.Unlock()
	for name, g := range l.view.groups {
		var id cluster.TopicID
		if _, err := fmt.Sscanf(name, holdPrefix+"%d", &id); err != nil {
			continue
		}
		if !l.store.opts.Follows(id, l.p.Topic) {
			l.forgetLocked(name)
			l.view.seq++ // written with the next change
			continue
		}
		if !any || g.offset < from {
			from, any = g.offset, true
		}
	}
	return from, any
}

// keepable returns how many of the first n segments retention may drop, with regard to those who follow.
func (l *Log) keepable(segs []*segment, n int) int {
	from, any := l.held()
	if !any {
		return n
	}
	kept := cluster.Bytes(0)
	for i := n - 1; i >= 0 && segs[i+1].base > from; i-- {
		if kept += cluster.Bytes(segs[i].size); kept > l.store.opts.FollowHold {
			return i + 1
		}
		n = i
	}
	return n
}

// shifted is a group's name in a log whose records get other offsets: marks and fills speak of them.
func shifted(group string, by cluster.Offset) string {
	if f, ok := parseFill(group); ok {
		f.At += by
		return f.String()
	}
	if m, ok := parseMark(group); ok {
		m.At += by
		return m.String()
	}
	return group
}

// maxPartings bounds what is remembered of earlier histories.
const maxPartings = 32

// parted adds a parting to the groups of a copy that begins another history. Beyond maxPartings the two oldest become
// one, which parts where the first of them did: who followed one of them may read something twice.
func parted(groups []store.GroupOffset, now parting) []store.GroupOffset {
	all := []parting{now}
	out := slices.DeleteFunc(slices.Clone(groups), func(g store.GroupOffset) bool {
		p, ok := parseParting(g.Group)
		if ok && p.history != now.history {
			all = append(all, p)
		}
		return ok
	})
	slices.SortFunc(all, func(a, b parting) int { return cmp.Compare(a.history, b.history) })
	for len(all) > maxPartings {
		all[1].at = min(all[0].at, all[1].at)
		all = all[1:]
	}
	for _, p := range all {
		out = append(out, store.GroupOffset{Group: p.String()})
	}
	slices.SortFunc(out, func(a, b store.GroupOffset) int { return strings.Compare(a.Group, b.Group) })
	return out
}
