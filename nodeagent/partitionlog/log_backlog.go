package partitionlog

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/naradctl/naradctl-plane/internal/cluster"
)

// Backlog is a snapshot of the records that a log's consumer groups have not acknowledged. Lost offsets are not
// counted.
type Backlog struct {
	Groups []Group
	// Records is the number of retained records, all of which a new group would receive.
	Records uint64
	// Fenced means that the lease has expired during a move, so another node may own the partition by now.
	Fenced bool
}

// Backlog counts the unacknowledged records.
func (l *Log) Backlog() Backlog {
	b := Backlog{Fenced: !l.leased()}
	l.view.RLock()
	defer l.view.RUnlock()
	var lost cluster.OffsetRanges
	for _, g := range l.gapsLocked() {
		lost = append(lost, g.OffsetRange)
	}
	left := func(g position) uint64 {
		n := countRecords(cluster.OffsetRange{From: g.offset, To: l.view.hwm}, lost)
		for _, r := range g.acked {
			n -= countRecords(r, lost)
		}
		return n
	}
	b.Records = left(l.clampLocked(position{}))
	b.Groups = make([]Group, 0, len(l.view.groups))
	for name, g := range l.view.groups {
		if !isNote(name) {
			g = l.clampLocked(g)
			b.Groups = append(b.Groups, Group{Name: name, Left: left(g), Idle: g.idleAt(l.store.opts.Uptime())})
		}
	}
	return b
}

// countRecords counts the offsets in r that are not lost.
func countRecords(r cluster.OffsetRange, lost cluster.OffsetRanges) uint64 {
	n := r.To - r.From
	for _, gap := range lost {
		if from, to := max(gap.From, r.From), min(gap.To, r.To); from < to {
			n -= to - from
		}
	}
	return uint64(n)
}

// A repair of a destroyed end retires more offsets than had records, and its placeholders look like any others. So
// the length of a run of placeholders is only an upper bound, unless a note states that it is exact.
const (
	exactPrefix = "/exact/"
	// maxExact bounds a log's notes of exact losses. The newest are retained.
	maxExact = 64
)

func exactNote(r cluster.OffsetRange) string {
	return fmt.Sprintf("%s%d/%d", exactPrefix, r.From, r.To)
}

// exactLosses returns the ranges that notes state to be exact, in offset order.
func exactLosses(notes []string) (out []cluster.OffsetRange) {
	for _, note := range notes {
		if !strings.HasPrefix(note, exactPrefix) {
			continue
		}
		var r cluster.OffsetRange
		if _, err := fmt.Sscanf(note, exactPrefix+"%d/%d", &r.From, &r.To); err == nil {
			out = append(out, r)
		}
	}
	slices.SortFunc(out, func(a, b cluster.OffsetRange) int {
		return cmp.Or(cmp.Compare(a.From, b.From), cmp.Compare(a.To, b.To))
	})
	return out
}

// IsExactLoss reports whether each offset of a run of placeholders is known to have had a record, given the log's
// Lineage.
func IsExactLoss(lineage []string, lost cluster.OffsetRange) bool {
	for _, r := range exactLosses(lineage) {
		if r.From <= lost.From {
			lost.From = max(lost.From, r.To)
		}
	}
	return lost.From >= lost.To
}

// noteExact notes the ranges of a repair's loss that are exact. The caller saves the state.
func (l *Log) noteExact(r Repaired) {
	exact := r.Lost
	if r.Estimated {
		exact = exact[:len(exact)-1]
	}
	if len(exact) == 0 {
		return
	}
	all := append(exactLosses(l.Lineage()), exact...)
	l.changedState(func() {
		for i, x := range all {
			if i < len(all)-maxExact {
				l.view.deleteGroup(exactNote(x))
			} else {
				l.view.setGroup(exactNote(x), position{used: l.view.written})
			}
		}
	})
}

// pruneExactLocked drops the exact-loss notes of ranges below start, unless a group still has a notice of that loss.
func (l *Log) pruneExactLocked(start cluster.Offset) {
	names := slices.Collect(maps.Keys(l.view.groups))
	for _, r := range exactLosses(names) {
		awaited := func(name string) bool {
			n, ok := parseNotice(name)
			return ok && n.From < r.To && r.From < n.To
		}
		if r.To <= start && !slices.ContainsFunc(names, awaited) {
			l.view.deleteGroup(exactNote(r))
		}
	}
}
