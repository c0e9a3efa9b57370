package fsm

import (
	"slices"
	"strings"

	"github.com/naradctl/naradctl-plane/internal/cluster"
	"github.com/naradctl/naradctl-plane/internal/cmdline"
)

// checkMove returns why a partition cannot move to target, or nil. dir is the optional destination directory. A move to
// another directory may replace the current move, even with the same target.
func (st *state) checkMove(a cluster.Assignment, target cluster.NodeID, dir *string, reason string) *cluster.Error {
	if dir == nil {
		return st.checkTarget(a, target, reason)
	}
	if err := st.topics[a.Partition.Topic].ValidateMoveDirectory(*dir); err != nil {
		return cluster.AsError(err)
	}
	if a.Target == target && a.TargetDirectory != *dir {
		a.Target = ""
	}
	return st.checkTarget(a, target, reason)
}

// MoveToDirectoryRefusal returns why an operator's request to move a partition to target would be refused, or nil. dir
// is the requested directory on target, and may be nil.
func (r Reader) MoveToDirectoryRefusal(a cluster.Assignment, target cluster.NodeID, dir *string) *cluster.Error {
	return r.st.checkMove(a, target, dir, cluster.OperatorReason)
}

// targetDirectory returns the directory of a's new move.
func (st *state) targetDirectory(a cluster.Assignment, requested *string) string {
	if requested != nil {
		return *requested
	}
	return a.DirectoryOn(a.Target, st.topics[a.Partition.Topic])
}

// keepDirectory stores a flipped move's destination directory in the topic, so that later moves use the same path.
func (st *state) keepDirectory(o cluster.Outcome) {
	old := st.topics[o.Partition.Topic]
	if o.Kind != cluster.OutcomeFlipped || o.Directory == old.Directory || old.Imported { // shards share no path
		return
	}
	t := old
	t.Directory = o.Directory
	st.putTopic(t)
	st.event(cluster.EventTopicUpdated, t.Name, "it has moved there",
		strings.Join(cluster.ConfigChanges(old, t), ", "), o.Destination)
}

// dropUnit clears a topic's systemd unit if the replacement copy, in dir on owner, cannot run in that unit. The agent
// then starts the server itself.
func (st *state) dropUnit(id cluster.TopicID, owner cluster.NodeID, dir string) {
	t := st.topics[id]
	if !t.LosesUnit(st.nodes[owner], dir) {
		return
	}
	st.event(cluster.EventTopicUpdated, t.Name, "its replacement cannot run in that unit",
		"unit: "+t.Unit+" → none", owner)
	t.Unit = ""
	st.putTopic(t)
}

// checkDirectoryChange refuses a new directory for a topic during a move, whose own directory would replace it.
func (st *state) checkDirectoryChange(old, updated cluster.Topic) *cluster.Error {
	for _, a := range st.assignments[old.ID] {
		if a.Moving() && old.Directory != updated.Directory {
			return cluster.Blocked("it is moving",
				"%s is moving: wait for the move, or redirect it with: %s", st.partitionName(a.Partition),
				cmdline.MoveStart.With(st.partitionName(a.Partition), "--to", a.Target,
					"--dir", cluster.FormatDirectory(updated.Directory)))
		}
	}
	return nil
}

// ReturnUnaudited reports whether a later move has brought o's partition back to o's source, and that later move's
// audit is pending or has failed. A move whose old copy was reclaimed does not count.
func (r Reader) ReturnUnaudited(o cluster.Outcome) bool {
	for _, later := range r.st.outcomesOf(o.Partition, func(later cluster.Outcome) bool {
		return later.MoveID > o.MoveID && later.Kind == cluster.OutcomeFlipped && later.Destination == o.Source
	}) {
		var audit cluster.Audit
		for _, e := range slices.Backward(r.st.ended) {
			if e.record.MoveID == later.MoveID && e.record.Partition == later.Partition {
				audit = e.record.Audit
				break
			}
		}
		// A move that cannot be audited has a detail that says why.
		if audit == (cluster.Audit{}) || audit.State.Open() {
			return true
		}
	}
	return false
}
