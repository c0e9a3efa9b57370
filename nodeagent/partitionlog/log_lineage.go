package partitionlog

import (
	"cmp"
	"slices"
	"strings"

	"github.com/naradctl/naradctl-plane/internal/cluster"
)

// Lineage returns the sorted names of all the log's notes except holds. SharedRuns and IsExactLoss interpret them.
func (l *Log) Lineage() []string {
	l.view.RLock()
	defer l.view.RUnlock()
	var out []string
	for name := range l.view.groups {
		if isNote(name) && !strings.HasPrefix(name, holdPrefix) {
			out = append(out, name)
		}
	}
	slices.Sort(out)
	return out
}

// SharedRun states that up to Count consecutive records are the same in a followed log, from offset Parent, and in
// its follower, from offset Child. A run may extend beyond the end of either log.
type SharedRun struct{ Parent, Child, Count cluster.Offset }

// SharedRuns returns the records that two lineages prove to be the same. A run ends where a forced promotion or a
// replaced disk made either log assign its offsets again.
func SharedRuns(parent, child []string, childTopic cluster.TopicID) []SharedRun {
	var marks []Mark
	for _, note := range child {
		if m, ok := parseMark(note); ok {
			marks = append(marks, m)
		}
	}
	slices.SortFunc(marks, func(a, b Mark) int { return cmp.Compare(a.At, b.At) })
	var runs []SharedRun
	for i, m := range marks {
		count := validFor(parent, m.History, m.From)
		for _, later := range marks[i+1:] {
			count = min(count, later.At-m.At, distance(m.From, later.From))
		}
		runs = append(runs, SharedRun{Parent: m.From, Child: m.At, Count: count})
	}
	for _, note := range parent {
		if f, ok := parseFill(note); ok && f.Child == childTopic {
			count := min(f.Until-f.From, validFor(parent, f.History, f.At), validFor(child, f.History, f.From))
			runs = append(runs, SharedRun{Parent: f.At, Child: f.From, Count: count})
		}
	}
	return slices.DeleteFunc(runs, func(r SharedRun) bool { return r.Count == 0 })
}

// validFor returns how many offsets, starting at from, still hold the records that they had in a history.
func validFor(lineage []string, history uint64, from cluster.Offset) cluster.Offset {
	count := cluster.Offset(renumberStride / 4) // renumbering shifts offsets by more than this
	for _, note := range lineage {
		if p, ok := parseDivergence(note); ok && p.history > history {
			count = min(count, distance(from, p.at))
		}
	}
	return count
}

func distance(from, to cluster.Offset) cluster.Offset { return to - min(from, to) }
