package dataplane

import (
	"cmp"
	"context"
	"fmt"

	"go.uber.org/zap"

	"github.com/naradctl/naradctl-plane/internal/cluster"
	"github.com/naradctl/naradctl-plane/nodeagent/partitionlog"
	nodev1 "github.com/naradctl/naradctl-plane/proto/naradnode/v1"
	"github.com/naradctl/naradctl-plane/proto/naradnode/v1/nodev1connect"
)

// readBack sends a ReadBack request to the owner of a follower partition.
type readBack func(
	ctx context.Context, child cluster.PartitionID, req *nodev1.ReadBackRequest,
) (*nodev1.ReadBackResponse, error)

// BeginFill starts restoring a local partition's lost records from the follower topic from. It and Restore are for
// callers that do not use Run; ask sends requests to the follower's owner.
func (s *Service) BeginFill(ctx context.Context, p cluster.PartitionID, from cluster.TopicID, ask readBack) error {
	o, err := s.owned.get(p)
	if err == nil {
		_, _, err = s.fillOne(ctx, o, from, false, ask)
	}
	return err
}

// Restore appends the records of a fill that BeginFill started, until it is complete or fails.
func (s *Service) Restore(ctx context.Context, p cluster.PartitionID, ask readBack) error {
	o, err := s.owned.get(p)
	if err == nil {
		err = s.restore(ctx, o, ask)
	}
	return err
}

// fill resumes the unfinished fills of a topic's local partitions.
func (f *followers) fill(ctx context.Context, topic cluster.TopicID) {
	for _, o := range f.s.ownedOf(topic) {
		if fill, restored, ok := o.log.Filling(); !ok || restored == uint64(fill.Until-fill.From) {
			continue
		}
		f.mu.Lock()
		if !f.mu.filling[o.partition] {
			f.mu.filling[o.partition] = true
			f.wg.Go(func() {
				err := f.s.restore(ctx, o, f.s.askFollower)
				if err != nil {
					f.s.log.Info("cannot fill the partition from its follower; retrying",
						zap.Stringer("partition", o.partition), zap.Error(err))
				}
				f.mu.Lock()
				defer f.mu.Unlock()
				delete(f.mu.filling, o.partition)
			})
		}
		f.mu.Unlock()
	}
}

// restore copies the remaining records of a fill from the follower.
func (s *Service) restore(ctx context.Context, o *ownedPartition, ask readBack) error {
	for ctx.Err() == nil {
		fill, restored, ok := o.log.Filling()
		if !ok || restored == uint64(fill.Until-fill.From) {
			return nil
		}
		next := uint64(fill.From) + restored
		if !s.router.Follows(fill.Child, o.partition.Topic) {
			return o.log.SkipFill(uint64(fill.Until) - next) // the follower was deleted or detached
		}
		answer, err := ask(ctx, cluster.PartitionID{Topic: fill.Child, Index: o.partition.Index},
			&nodev1.ReadBackRequest{
				TopicId: uint64(fill.Child), Index: o.partition.Index, History: fill.History, Next: &next,
			})
		if err != nil {
			return err
		}
		// retention removed them from the follower
		if first := min(answer.GetFrom(), uint64(fill.Until)); first > next {
			if err := o.log.SkipFill(first - next); err != nil {
				return err
			}
			continue
		}
		records := fromWire(answer.GetRecords())
		records = records[:min(uint64(len(records)), uint64(fill.Until)-next)]
		if len(records) == 0 {
			return fmt.Errorf("partition %s did not return record %d",
				s.router.nameOf(cluster.PartitionID{Topic: fill.Child, Index: o.partition.Index}), next)
		}
		if err := noteGaps(o.log, records); err != nil {
			return err
		}
		if err := o.log.AppendFill(context.WithoutCancel(ctx), records); err != nil {
			return err
		}
		// Continue with the next missing range, unless there was another loss since the operator's request.
		if next+uint64(len(records)) == uint64(fill.Until) && o.log.GoOn(fill.Child, 0, 0).History == fill.History {
			if _, _, err := s.fillOne(ctx, o, fill.Child, false, ask); err != nil {
				return err
			}
		}
	}
	return ctx.Err()
}

// askFollower is the production readBack.
func (s *Service) askFollower(
	ctx context.Context, child cluster.PartitionID, req *nodev1.ReadBackRequest,
) (*nodev1.ReadBackResponse, error) {
	return askOwner(ctx, s, child, nodev1connect.FollowServiceClient.ReadBack, req)
}

// ReadBack returns the records that a follower has and its parent has lost.
func (h followHandler) ReadBack(_ context.Context, req *nodev1.ReadBackRequest) (*nodev1.ReadBackResponse, error) {
	s := h.s
	if err := s.enter(); err != nil {
		return nil, err
	}
	defer s.leave()
	l, err := s.deps.Logs(cluster.PartitionID{Topic: cluster.TopicID(req.GetTopicId()), Index: req.GetIndex()})
	if err != nil {
		return nil, err
	}
	from, until := l.Beyond(req.GetHistory(), cluster.Offset(req.GetParted()))
	answer := &nodev1.ReadBackResponse{From: uint64(from), Until: uint64(until)}
	if tracker, ok := l.(lossTracker); ok && len(req.GetLosses()) > 0 {
		ranges, missing := tracker.Missing(req.GetLosses())
		answer = &nodev1.ReadBackResponse{Missing: &missing}
		if len(ranges) > 0 {
			answer.From, answer.Until = uint64(ranges[0].From), uint64(ranges[0].To)
		}
	}
	if req.Next == nil {
		return answer, nil
	}
	records, err := l.Read(cluster.Offset(req.GetNext()), followRecords, followBytes)
	if err != nil || len(records) == 0 {
		return answer, err
	}
	answer.From = uint64(records[0].Offset)
	answer.Records = toWire(records)
	return answer, nil
}

// FillTopic restores a topic's lost records from one of its followers.
func (h followHandler) FillTopic(ctx context.Context, req *nodev1.FillTopicRequest) (*nodev1.FillTopicResponse, error) {
	if id := cluster.TopicID(req.GetOwnedTopicId()); id != 0 {
		if err := cmp.Or(h.allow(ctx, false, ""), checkUnnamed(req.GetTopic())); err != nil {
			return nil, err
		}
		return h.s.fillHere(ctx, id, cluster.TopicID(req.GetFromId()), req.GetDryRun()), nil
	}
	from, err := h.s.router.Await(ctx, req.GetFrom())
	if err == nil && !req.GetDryRun() {
		err = h.allow(ctx, false, from.Name) // a fill exposes the follower's records under the parent's name
	}
	if err != nil {
		return nil, err
	}
	if parent, ok := h.s.router.Topic(req.GetTopic()); ok && (!from.Follows || from.Parent != parent.ID) {
		return nil, cluster.Invalid("from", "topic %s does not follow %s", from.Name, parent.Name)
	}
	answers, unavailable, err := askOwners(ctx, h.s, h.s.cfg.RequestTimeout,
		req.GetTopic(), func(ctx context.Context, id cluster.TopicID, at *peer) (*nodev1.FillTopicResponse, error) {
			return at.follow.FillTopic(ctx, &nodev1.FillTopicRequest{
				OwnedTopicId: uint64(id), FromId: uint64(from.ID), DryRun: req.GetDryRun(),
			})
		})
	if err != nil {
		return nil, err
	}
	out := &nodev1.FillTopicResponse{}
	for _, one := range answers {
		out.Partitions, out.Filled = out.Partitions+one.GetPartitions(), out.Filled+one.GetFilled()
		out.Records, out.Restored = out.Records+one.GetRecords(), out.Restored+one.GetRestored()
		out.Unavailable = append(out.Unavailable, one.GetUnavailable()...)
	}
	out.Unavailable = append(out.Unavailable, unavailable...)
	return out, nil
}

// fillHere starts a fill on each of a topic's local partitions that needs one, and reports their progress.
func (s *Service) fillHere(ctx context.Context, topic, from cluster.TopicID, dryRun bool) *nodev1.FillTopicResponse {
	out := &nodev1.FillTopicResponse{Covered: &nodev1.PartitionIndexes{}}
	for _, o := range s.ownedOf(topic) {
		out.Covered.Indexes = append(out.Covered.Indexes, o.partition.Index)
		records, restored, err := s.fillOne(ctx, o, from, dryRun, s.askFollower)
		if err != nil {
			out.Unavailable = append(out.Unavailable, err.Error())
			continue
		}
		if records > 0 {
			out.Partitions++
			out.Records, out.Restored = out.Records+records, out.Restored+restored
			if restored == records {
				out.Filled++
			}
		}
	}
	return out
}

// fillOne starts restoring the first range that a partition is missing. It returns the number of records to restore
// since the latest loss, and how many of them are restored.
func (s *Service) fillOne(
	ctx context.Context, o *ownedPartition, from cluster.TopicID, dryRun bool, ask readBack,
) (records, restored uint64, err error) {
	r := o.log.GoOn(from, 0, 0)
	if r.History == 0 {
		return 0, 0, nil
	}
	req := &nodev1.ReadBackRequest{
		TopicId: uint64(from), Index: o.partition.Index, History: r.History, Parted: uint64(r.Parted),
	}
	if tracker, ok := o.log.(lossTracker); ok {
		req.Losses = tracker.Losses(from)
		restored = tracker.Restored(from, r.History)
	}
	has, err := ask(ctx, cluster.PartitionID{Topic: from, Index: o.partition.Index}, req)
	if err != nil {
		return 0, 0, err
	}
	records = restored + has.GetMissing()
	if has.Missing == nil { // an earlier release returns the same range before and after a fill
		if f, done, ok := o.log.Filling(); ok && f.History == r.History {
			return uint64(f.Until - f.From), done, nil
		}
		records = has.GetUntil() - has.GetFrom()
	}
	if dryRun || has.GetFrom() == has.GetUntil() {
		return records, restored, nil
	}
	return records, restored, o.log.BeginFill(ctx, partitionlog.Fill{
		Child: from, History: r.History, From: cluster.Offset(has.GetFrom()), Until: cluster.Offset(has.GetUntil()),
	})
}
