package dataplane

import (
	"cmp"
	"context"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/naradctl/naradctl-plane/internal/cluster"
	nodev1 "github.com/naradctl/naradctl-plane/proto/naradnode/v1"
)

const (
	// groupTimeout bounds both a group call's wait for a peer and a group change's wait for a handoff. The value is
	// below a client's timeout per attempt, so the client receives the error that names the unresponsive peer.
	groupTimeout = 3 * time.Second
	resetRetry   = 50 * time.Millisecond
)

// ResetGroup moves a group's position on a topic's partitions.
func (h groupHandler) ResetGroup(
	ctx context.Context, req *nodev1.ResetGroupRequest,
) (*nodev1.ResetGroupResponse, error) {
	if err := validateReset(req); err != nil {
		return nil, err
	}
	if err := h.authorize(ctx, req.GetTopic(), req.GetOwnedTopicId()); err != nil {
		return nil, err
	}
	if id := cluster.TopicID(req.GetOwnedTopicId()); id != 0 {
		return h.s.resetHere(id, req)
	}
	out, err := h.s.reset(ctx, req)
	if err != nil {
		return nil, err
	}
	return &nodev1.ResetGroupResponse{Partitions: out}, nil
}

func validateReset(req *nodev1.ResetGroupRequest) error {
	switch to := req.GetTo().(type) {
	case *nodev1.ResetGroupRequest_Offset:
	case *nodev1.ResetGroupRequest_Time:
		if err := to.Time.CheckValid(); err != nil {
			return cluster.Invalid("time", "%v", err)
		}
	default:
		if !req.GetStart() && !req.GetEnd() {
			return cluster.Invalid("to", "a position is required: start or end (true), an offset or a time")
		}
	}
	return cluster.ValidateGroupName(req.GetGroup())
}

// reset sends the request to the owners, briefly retrying partitions that are being handed off.
func (s *Service) reset(ctx context.Context, req *nodev1.ResetGroupRequest) ([]*nodev1.PartitionReset, error) {
	topic, err := s.router.Await(ctx, req.GetTopic())
	if err != nil {
		return nil, err
	}
	left := slices.Compact(slices.Sorted(slices.Values(req.GetPartitions())))
	if len(left) == 0 {
		for i := range topic.Partitions {
			left = append(left, i)
		}
	}
	if last := left[len(left)-1]; last >= topic.Partitions {
		return nil, cluster.Invalid("partitions", "topic %s has no partition %d: its partitions are 0 to %d",
			topic.Name, last, topic.Partitions-1)
	}
	patience, cancel := context.WithTimeout(ctx, groupTimeout)
	defer cancel()
	done := make(map[uint32]*nodev1.PartitionReset, len(left))
	for {
		for _, r := range s.resetOnce(ctx, topic.ID, req, left) {
			done[r.GetPartition()] = r
		}
		left = slices.DeleteFunc(left, func(i uint32) bool {
			reason := done[i].GetReason()
			return reason != cluster.ReasonFrozen.String() && reason != cluster.ReasonNotOwner.String()
		})
		if len(left) > 0 && wait(patience, nil, time.Now().Add(resetRetry)) {
			continue
		}
		if len(left) > 0 && ctx.Err() != nil {
			return nil, ctx.Err()
		}
		for _, i := range left {
			done[i].Message = "it is being handed over to another node; repeat the request"
		}
		return slices.SortedFunc(maps.Values(done), func(a, b *nodev1.PartitionReset) int {
			return int(a.GetPartition()) - int(b.GetPartition())
		}), nil
	}
}

// resetOnce asks each partition's owner once.
func (s *Service) resetOnce(
	ctx context.Context, id cluster.TopicID, req *nodev1.ResetGroupRequest, indexes []uint32,
) []*nodev1.PartitionReset {
	at := map[Route][]uint32{} // by owner
	for _, i := range indexes {
		r, _ := s.router.Route(cluster.PartitionID{Topic: id, Index: i})
		o := Route{Owner: r.Owner, Address: r.Address, Alive: r.Alive}
		at[o] = append(at[o], i)
	}
	var mu sync.Mutex
	var out []*nodev1.PartitionReset
	each(maps.All(at), func(o Route, indexes []uint32) {
		there := &nodev1.ResetGroupRequest{
			Group: req.GetGroup(), Partitions: indexes, To: req.GetTo(), DryRun: req.GetDryRun(),
			OwnedTopicId: uint64(id),
		}
		var answer *nodev1.ResetGroupResponse
		var err error
		if p := s.peers.to(o); !p.local && !o.Alive {
			err = cluster.Unavailable(cluster.CauseOwnerUnavailable,
				"its owner is dead, or not known: %s", cmp.Or(string(o.Owner), "-"))
		} else if answer, err = request(ctx, p, min(s.cfg.RequestTimeout, groupTimeout), p.groups.ResetGroup,
			there); err != nil && !p.local {
			err = cluster.Unavailable(cluster.CauseOwnerUnavailable,
				"%s does not answer, or its version does not support this request: %v", o.Owner, err)
		}
		results := answer.GetPartitions()
		if err != nil {
			reason, message := refusal(err)
			results = nil
			for _, i := range indexes {
				results = append(results, &nodev1.PartitionReset{Partition: i, Reason: reason, Message: message})
			}
		}
		mu.Lock()
		defer mu.Unlock()
		out = append(out, results...)
	})
	return out
}

// resetHere resets a group on this node's partitions.
func (s *Service) resetHere(id cluster.TopicID, req *nodev1.ResetGroupRequest) (*nodev1.ResetGroupResponse, error) {
	if err := s.enter(); err != nil {
		return nil, err
	}
	defer s.leave()
	out := make([]*nodev1.PartitionReset, len(req.GetPartitions()))
	each(slices.All(req.GetPartitions()), func(k int, i uint32) {
		r, err := s.resetOwned(cluster.PartitionID{Topic: id, Index: i}, req)
		if err != nil {
			r = &nodev1.PartitionReset{}
			r.Reason, r.Message = refusal(err)
		}
		r.Partition, out[k] = i, r
	})
	return &nodev1.ResetGroupResponse{Partitions: out}, nil
}

func (s *Service) resetOwned(p cluster.PartitionID, req *nodev1.ResetGroupRequest) (*nodev1.PartitionReset, error) {
	o, err := s.owned.get(p)
	if err != nil {
		return nil, err
	}
	var to cluster.Offset
	switch at := req.GetTo().(type) {
	case *nodev1.ResetGroupRequest_End:
		to = o.log.HWM()
	case *nodev1.ResetGroupRequest_Offset:
		to = cluster.Offset(at.Offset)
	case *nodev1.ResetGroupRequest_Time:
		if to, err = o.log.OffsetAt(at.Time.AsTime().UnixMilli()); err != nil {
			return nil, err
		}
	}
	r, handedOut, err := o.resetGroup(req.GetGroup(), to, req.GetDryRun())
	if err != nil {
		return nil, err
	}
	return &nodev1.PartitionReset{From: uint64(r.From), To: uint64(r.To), Again: r.Again, Skipped: r.Skipped,
		HandedOut: uint64(handedOut), Created: r.Created}, nil
}
