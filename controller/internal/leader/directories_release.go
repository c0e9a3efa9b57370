package leader

import (
	"context"
	"slices"
	"time"

	"github.com/naradctl/naradctl-plane/fsm"
	"github.com/naradctl/naradctl-plane/internal/backoff"
	"github.com/naradctl/naradctl-plane/internal/cluster"
	"github.com/naradctl/naradctl-plane/internal/cmdline"
	"github.com/naradctl/naradctl-plane/internal/health"
	"github.com/naradctl/naradctl-plane/internal/rpc/wire"
	planev1 "github.com/naradctl/naradctl-plane/proto/naradplane/v1"
)

const (
	// releaseAuditWait is the longest that a release waits for the audits of the topic's moves.
	releaseAuditWait = time.Minute
	releaseAuditPoll = 100 * time.Millisecond
)

// awaitAudits gives the running audits of a topic time to end, because its release stops them. An old copy that is not
// audited by then stays with a warning.
func (s *DirectoryService) awaitAudits(ctx context.Context, t cluster.TopicID) {
	limit := releaseAuditWait
	if deadline, ok := ctx.Deadline(); ok {
		limit = min(limit, time.Until(deadline)/2)
	}
	for ; limit > 0 && s.auditRuns(t) && backoff.Sleep(ctx, releaseAuditPoll); limit -= releaseAuditPoll {
	}
}

// auditRuns reports whether a live node is auditing a move of a topic.
func (s *DirectoryService) auditRuns(t cluster.TopicID) bool {
	pending := fsm.Get(s.machine, func(r fsm.Reader) []cluster.MoveRecord {
		return slices.DeleteFunc(slices.Clone(r.MoveHistory()), func(m cluster.MoveRecord) bool {
			o, recorded := r.Outcome(m.Partition, m.MoveID)
			return m.Partition.Topic != t || m.Audit.State != cluster.AuditPending || !recorded ||
				o.Kind != cluster.OutcomeFlipped
		})
	})
	return slices.ContainsFunc(pending, func(m cluster.MoveRecord) bool {
		return s.live.Reporting(m.Source, s.now()) && s.live.Session(m.Source).Report.GetAudits() != nil
	})
}

// takenBack reports whether a partition's owner has released it, although its topic still exists.
func (c *core) takenBack(a cluster.Assignment) bool {
	return slices.ContainsFunc(c.live.Session(a.Owner).Report.GetHealth().GetWarnings(),
		func(w *planev1.HealthProblem) bool {
			return w.GetCause() == string(health.Released) && wire.PartitionFromProto(w.GetPartition()) == a.Partition
		})
}

// checkNotTakenBack refuses to move or delete a partition that was released on its owner's host, because the owner's
// agent no longer manages that partition.
func (c *core) checkNotTakenBack(topic string, assignments ...cluster.Assignment) error {
	if i := slices.IndexFunc(assignments, c.takenBack); i >= 0 {
		a := assignments[i]
		return cluster.Blocked("", "%s was taken back from the agent on %s, which neither moves nor deletes it: run "+
			"%q", cluster.FormatPartition(topic, a.Partition.Index), a.Owner, cmdline.StoreRelease.With(topic))
	}
	return nil
}

// retainedCopies lists the copies of a topic that need attention, on the nodes that answer.
func (s *DirectoryService) retainedCopies(ctx context.Context, t cluster.TopicID) ([]*planev1.SetAsideCopy, error) {
	listed, err := (&CopyService{s.core}).ListCopies(ctx, &planev1.ListCopiesRequest{})
	return slices.DeleteFunc(listed.GetCopies(), func(k *planev1.SetAsideCopy) bool {
		// Drop the advice, because its commands need the topic, which is being released.
		k.Advice = ""
		return k.GetPartition().GetTopicId() != uint64(t) || !needsAttention(k)
	}), err
}
