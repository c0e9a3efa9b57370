package leader

import (
	"context"
	"time"

	"github.com/naradctl/naradctl-plane/controller/internal/snapshot"
	"github.com/naradctl/naradctl-plane/fsm"
	"github.com/naradctl/naradctl-plane/internal/cluster"
	"github.com/naradctl/naradctl-plane/planner"
	storagev1 "github.com/naradctl/naradctl-plane/proto/naradplane/storage/v1"
	planev1 "github.com/naradctl/naradctl-plane/proto/naradplane/v1"
)

// requestedGrowth returns the partition count that a request asks for, or zero if it adds nothing. A command without
// growth needs no higher feature level.
func (s *TopicService) requestedGrowth(t cluster.Topic, req *planev1.UpdateTopicRequest, requestID string) (
	count uint32, err error,
) {
	s.machine.Read(func(r fsm.Reader) {
		// The topic may have grown further since a retried request was applied.
		if req.Partitions == nil || r.Applied(requestID) && !req.GetDryRun() {
			return
		}
		if topics, refusal := r.Growth(t, req.GetPartitions()); refusal != nil {
			err = refusal
		} else if len(topics) > 0 {
			count = req.GetPartitions()
		}
	})
	return count, err
}

// previewGrowth returns where the partitions that patch adds would be placed.
func (s *TopicService) previewGrowth(
	ctx context.Context, patch *storagev1.UpdateTopic,
) ([]*planev1.AddedPartitions, error) {
	if patch.GetPartitions() == 0 {
		return nil, nil
	}
	done, err := s.lead(ctx)
	if err != nil {
		return nil, err
	}
	defer done()
	return s.placeGrowth(ctx, patch)
}

// commitWithGrowth places the partitions that patch adds, if any, and commits it. The caller holds the leader lock.
func (s *TopicService) commitWithGrowth(
	ctx context.Context, requestID string, patch *storagev1.UpdateTopic,
) (fsm.Result, []*planev1.AddedPartitions, error) {
	for attempt := 1; ; attempt++ {
		added, err := s.placeGrowth(ctx, patch)
		if err != nil {
			return fsm.Result{}, nil, err
		}
		r, err := s.commit(ctx, requestID, patch)
		outdated := r.Err != nil && (r.Err.Reason == cluster.ReasonBlocked || r.Err.Reason == cluster.ReasonStaleEpoch)
		if !outdated || attempt == placeAttempts {
			return r, added, err
		}
	}
}

// placeGrowth chooses the owners of the partitions that patch adds, and puts them into patch. The caller holds the
// leader lock.
func (s *TopicService) placeGrowth(
	ctx context.Context, patch *storagev1.UpdateTopic,
) ([]*planev1.AddedPartitions, error) {
	count := patch.GetPartitions()
	if count == 0 {
		return nil, nil
	}
	var topics []cluster.Topic
	var refusal *cluster.Error
	s.machine.Read(func(r fsm.Reader) {
		// If the topic was just deleted, the state machine refuses the command.
		if old, ok := r.Topic(cluster.TopicID(patch.GetTopicId())); ok {
			t := fsm.UpdatedTopic(old, patch)
			t.Partitions = old.Partitions
			topics, refusal = r.Growth(t, count)
		}
	})
	if refusal != nil {
		return nil, refusal
	}
	w := s.readSummary()
	s.dialer.awaitDials(ctx, w.Nodes)
	owners, err := s.planning.placeAdded(w, topics, count, s.now())
	if err != nil {
		return nil, err
	}
	var added []*planev1.AddedPartitions
	patch.Added = nil
	for i, t := range topics {
		names := cluster.Names[string](owners[i])
		patch.Added = append(patch.Added, &storagev1.AddedPartitions{TopicId: uint64(t.ID), Owners: names})
		added = append(added, &planev1.AddedPartitions{Topic: t.Name, First: t.Partitions, Owners: names})
	}
	return added, nil
}

// placeAdded chooses the owners of the partitions that raise each topic to count. A parent must precede its followers.
// The caller holds the leader lock.
func (pl *planning) placeAdded(
	w snapshot.State, topics []cluster.Topic, count uint32, now time.Time,
) ([][]cluster.NodeID, error) {
	pl.live.Sync(w.Nodes, now)
	if err := pl.updateBoard(w, now); err != nil {
		return nil, err
	}
	if len(topics) > 1 {
		// Placing a follower must avoid the parent's new partitions, which therefore go on the board before being
		// created. Rebuild the board afterwards, because the board cannot drop single partitions.
		defer pl.rebuild(w, pl.board.term, now)
	}
	owners := make([][]cluster.NodeID, len(topics))
	for i, t := range topics {
		req := placementRequest(w.Nodes, t, int(count-t.Partitions))
		req.Topic, req.First = t.ID, t.Partitions
		var err error
		if owners[i], err = pl.board.planner.Place(planner.LimitsOf(w.Settings), req); err != nil {
			return nil, placementFailed(t, err)
		}
		if i == len(topics)-1 {
			break
		}
		for k, owner := range owners[i] {
			p := cluster.PartitionID{Topic: t.ID, Index: t.Partitions + uint32(k)}
			pl.putPartition(cluster.Assignment{Partition: p, Owner: owner}, t, now)
		}
	}
	return owners, nil
}

// placementFailed names the topic in the planner's error, because it may be a follower of the requested one.
func placementFailed(t cluster.Topic, err error) error {
	if e := cluster.AsError(err); e != nil {
		e.Message = "cannot add partitions to " + t.Name + ": " + e.Message
	}
	return err
}
