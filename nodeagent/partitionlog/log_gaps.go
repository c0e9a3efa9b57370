package partitionlog

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"math"
	"slices"
	"strings"

	"github.com/naradctl/naradctl-plane/internal/cluster"
	"github.com/naradctl/naradctl-plane/transfer/store"
)

// A consumer group learns of lost records by reading their placeholders. Placeholders have no time, so two kinds of
// notes keep retention from hiding the loss:
//
//   - A gap keeps its placeholders for as long as the lost records would have stayed.
//   - When the placeholders expire, each group that has not passed the gap gets a notice, which stays until the group
//     consumes again.
const (
	gapPrefix    = "/gap/"
	noticePrefix = "/lost/"
	// maxGaps bounds the gap notes of a log. Further gaps are reported only while their placeholders are retained.
	maxGaps = 256
)

// gap is a run of placeholders. newest is an upper bound of the lost records' times.
type gap struct {
	cluster.OffsetRange
	newest int64
}

func (g gap) String() string { return fmt.Sprintf("%s%d/%d/%d", gapPrefix, g.From, g.To, g.newest) }

func parseGap(note string) (g gap, ok bool) {
	if !strings.HasPrefix(note, gapPrefix) {
		return g, false
	}
	_, err := fmt.Sscanf(note, gapPrefix+"%d/%d/%d", &g.From, &g.To, &g.newest)
	return g, err == nil
}

// lossNotice is a range of lost offsets that expired before a group reached it.
type lossNotice struct {
	cluster.OffsetRange
	group string
}

func (n lossNotice) String() string {
	return fmt.Sprintf("%s%d/%d/%s", noticePrefix, n.From, n.To, n.group)
}

func parseNotice(note string) (n lossNotice, ok bool) {
	if !strings.HasPrefix(note, noticePrefix) {
		return n, false
	}
	_, err := fmt.Sscanf(note, noticePrefix+"%d/%d/%s", &n.From, &n.To, &n.group)
	return n, err == nil
}

// gapsLocked returns the gaps in offset order.
func (l *Log) gapsLocked() (gaps []gap) {
	for name := range l.view.groups {
		if g, ok := parseGap(name); ok {
			gaps = append(gaps, g)
		}
	}
	slices.SortFunc(gaps, func(a, b gap) int { return cmp.Or(cmp.Compare(a.From, b.From), cmp.Compare(a.To, b.To)) })
	return gaps
}

// addGapLocked records a gap, merged with any overlapping or adjacent gaps.
func (l *Log) addGapLocked(g gap) {
	gaps := l.gapsLocked()
	count := len(gaps)
	for _, old := range gaps {
		if old.From <= g.To && g.From <= old.To {
			l.view.deleteGroup(old.String())
			g = gap{cluster.OffsetRange{From: min(old.From, g.From), To: max(old.To, g.To)}, max(old.newest, g.newest)}
			count--
		}
	}
	if count < maxGaps {
		l.view.setGroup(g.String(), position{used: l.view.written})
	}
}

// noteLost notes the offsets that a repair is about to replace with placeholders.
func (l *Log) noteLost(lost cluster.OffsetRanges) {
	if len(lost) == 0 {
		return
	}
	now := l.store.opts.RecordClock().UnixMilli()
	seq := l.changedState(func() {
		for _, g := range l.view.segs {
			x, _ := l.extentLocked(g)
			if !x.sealed || !x.hasNewest {
				x.newest = now
			}
			if g == l.view.segs[len(l.view.segs)-1] {
				x.end = math.MaxUint64 // the repair may retire offsets beyond the end
			}
			for _, r := range lost.Within(x.base, x.end) {
				l.addGapLocked(gap{r, x.newest})
			}
		}
	})
	_ = l.save(seq) // the repair writes the state again, and reports that error
}

// NoteGaps durably notes the placeholders among records that are copied from another log. The log's only writer calls
// it before appending them.
func (l *Log) NoteGaps(records []store.Record) error {
	if !slices.ContainsFunc(records, IsPlaceholder) {
		return nil
	}
	return l.change(context.Background(), func() error { return l.saveGaps(records) })
}

func (l *Log) saveGaps(records []store.Record) error {
	now := l.store.opts.RecordClock().UnixMilli()
	return l.save(l.changedState(func() {
		var runs cluster.OffsetRanges
		for i, r := range records {
			if IsPlaceholder(r) {
				runs = runs.Add(l.view.hwm + cluster.Offset(i))
			}
		}
		for _, r := range runs {
			newest := now
			if next := int(r.To - l.view.hwm); next < len(records) {
				newest = records[next].Time
			}
			l.addGapLocked(gap{r, newest})
		}
	}))
}

// retentionLimit returns the offset up to which retention may delete: the high watermark, or the first gap whose
// records would not have expired.
func (l *Log) retentionLimit(oldest int64) cluster.Offset {
	l.view.RLock()
	defer l.view.RUnlock()
	for _, g := range l.gapsLocked() {
		if g.newest >= oldest {
			return min(g.From, l.view.hwm)
		}
	}
	return l.view.hwm
}

// expireGapsLocked turns the gaps below start into notices. It must precede the change of the log start.
func (l *Log) expireGapsLocked(start cluster.Offset) {
	defer l.pruneExactLocked(start)
	names := slices.Sorted(maps.Keys(l.view.groups))
	for _, name := range names {
		if n, ok := parseNotice(name); ok {
			if _, exists := l.view.groups[n.group]; !exists {
				l.view.deleteGroup(name)
			}
		}
	}
	groups := slices.DeleteFunc(names, isNote)
	for _, g := range l.gapsLocked() {
		if g.From >= start {
			break
		}
		l.view.deleteGroup(g.String())
		if g.To > start {
			l.addGapLocked(gap{cluster.OffsetRange{From: start, To: g.To}, g.newest})
		}
		for _, name := range groups {
			at, to := l.clampLocked(l.view.groups[name]), min(g.To, start)
			// Notes count as groups, so notices must leave capacity for new groups.
			if from, _ := at.acked.Next(max(g.From, at.offset), to); from < to && len(l.view.groups) < MaxGroups/2 {
				n := lossNotice{cluster.OffsetRange{From: from, To: to}, name}
				l.view.setGroup(n.String(), position{used: l.view.written})
			}
		}
	}
}

// TakeExpiredGaps returns the lost offsets that retention removed before a group reached them. Each is returned once,
// or again after a crash or a move. The result changes only when the log start does.
func (l *Log) TakeExpiredGaps(group string) (lost cluster.OffsetRanges) {
	l.view.Lock()
	for name := range l.view.groups {
		if n, ok := parseNotice(name); ok && n.group == group {
			l.view.deleteGroup(name)
			l.view.seq++
			lost = append(lost, n.OffsetRange)
		}
	}
	if len(lost) > 0 {
		l.pruneExactLocked(l.view.logStart)
	}
	seq := l.view.seq
	l.view.Unlock()
	if len(lost) == 0 {
		return nil
	}
	_ = l.save(seq) // on failure the notice is repeated after a restart
	slices.SortFunc(lost, func(a, b cluster.OffsetRange) int { return cmp.Compare(a.From, b.From) })
	return appendRanges(nil, lost...)
}
