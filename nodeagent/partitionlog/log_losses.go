package partitionlog

import (
	"slices"

	"github.com/naradctl/naradctl-plane/internal/cluster"
)

// Losses returns the input for a follower's Missing: every divergence of this log's history, and the parts of the fills
// from that follower that the log currently holds. It is empty if the history never diverged.
func (l *Log) Losses(follower cluster.TopicID) []string {
	l.view.RLock()
	defer l.view.RUnlock()
	var notes []string
	var divergences []divergence
	for name := range l.view.groups {
		if p, ok := parseDivergence(name); ok {
			notes = append(notes, name)
			divergences = append(divergences, p)
		}
	}
	if len(notes) == 0 {
		return nil
	}
	fills := l.fillsLocked()
	for i, f := range fills {
		end := min(f.end(), l.view.hwm)
		for _, p := range divergences {
			// A promotion that cuts into the newest fill loses nothing of it, because that fill resumes.
			newest := i == len(fills)-1 || fills[i+1].History >= p.history && fills[i+1].At >= f.end()
			if resumed := newest && p.at >= f.At; p.history > f.History && !resumed {
				end = min(end, p.at)
			}
		}
		if f.Child == follower && end > f.At {
			f.Until = f.From + end - f.At
			notes = append(notes, f.String())
		}
	}
	slices.Sort(notes)
	return notes
}

// Restored returns how many records the fills of one history have restored from a follower so far.
func (l *Log) Restored(follower cluster.TopicID, history uint64) (records uint64) {
	l.view.RLock()
	defer l.view.RUnlock()
	for _, f := range l.fillsLocked() {
		if f.Child == follower && f.History == history {
			records += uint64(distance(f.At, min(f.end(), l.view.hwm)))
		}
	}
	return records
}

// Missing returns the offsets of this follower's records that its parent has lost and not restored, and their number.
// losses is the result of the parent's Losses.
func (l *Log) Missing(losses []string) (missing cluster.OffsetRanges, records uint64) {
	var fills []Fill
	for _, note := range losses {
		if f, ok := parseFill(note); ok {
			fills = append(fills, f)
		}
	}
	l.view.RLock()
	defer l.view.RUnlock()
	marks := l.marksLocked()
	for i, m := range marks {
		from, until := m.At+validFor(losses, m.History, m.From), l.view.hwm
		if i+1 < len(marks) {
			until = min(until, marks[i+1].At)
		}
		if i == 0 && from == m.At {
			from = 0 // the marks of any earlier records were dropped, so these may be lost too
		}
		lost := cluster.OffsetRanges{{From: 0, To: until}}.Within(max(from, l.view.logStart), until)
		for _, f := range fills {
			// A fill covers only records that are older than itself, even if this log has reused its offsets since.
			if m.History < f.History {
				lost = slices.Concat(lost.Within(0, f.From), lost.Within(f.Until, until))
			}
		}
		for _, r := range lost {
			records += uint64(r.To - r.From)
			if last := len(missing) - 1; last >= 0 && missing[last].To == r.From {
				missing[last].To = r.To
			} else {
				missing = append(missing, r)
			}
		}
	}
	return missing, records
}
