package dataplane

import (
	"cmp"
	"context"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/naradctl/naradctl-plane/internal/cluster"
	nodev1 "github.com/naradctl/naradctl-plane/proto/naradnode/v1"
)

// groupHandler serves GroupService. It fans a client's request out to the owners, and answers another agent's request
// for the local partitions. allow authorizes the caller.
type groupHandler struct {
	s     *Service
	allow func(ctx context.Context, writes bool, topic string) error
}

// ListGroups lists a topic's consumer groups.
func (h groupHandler) ListGroups(
	ctx context.Context, req *nodev1.ListGroupsRequest,
) (*nodev1.ListGroupsResponse, error) {
	if topics := req.GetNamesOfTopicIds(); len(topics) > 0 {
		if err := cmp.Or(h.allow(ctx, false, ""), checkUnnamed(req.GetTopic())); err != nil {
			return nil, err
		}
		return h.s.groupNames(topics), nil
	}
	if err := h.authorize(ctx, req.GetTopic(), req.GetOwnedTopicId()); err != nil {
		return nil, err
	}
	if id := cluster.TopicID(req.GetOwnedTopicId()); id != 0 {
		return h.s.groupsHere(id, req.GetOwned()), nil
	}
	return h.s.listGroups(ctx, req.GetTopic())
}

// DeleteGroup deletes a group from all partitions of a topic.
func (h groupHandler) DeleteGroup(
	ctx context.Context, req *nodev1.DeleteGroupRequest,
) (*nodev1.DeleteGroupResponse, error) {
	if err := cluster.ValidateGroupName(req.GetGroup()); err != nil {
		return nil, err
	}
	if err := h.authorize(ctx, req.GetTopic(), req.GetOwnedTopicId()); err != nil {
		return nil, err
	}
	if id := cluster.TopicID(req.GetOwnedTopicId()); id != 0 {
		return h.s.deleteHere(id, req)
	}
	return h.s.deleteGroup(ctx, req.GetTopic(), req.GetGroup())
}

// deleteGroup sends the request to the owners, briefly retrying partitions that are being handed off.
func (s *Service) deleteGroup(ctx context.Context, name, group string) (*nodev1.DeleteGroupResponse, error) {
	topic, err := s.router.Await(ctx, name)
	if err != nil {
		return nil, err
	}
	patience, cancel := context.WithTimeout(ctx, groupTimeout)
	defer cancel()
	out, remaining := &nodev1.DeleteGroupResponse{}, &nodev1.PartitionIndexes{}
	ask := func(ctx context.Context, id cluster.TopicID, at *peer) (*nodev1.DeleteGroupResponse, error) {
		return at.groups.DeleteGroup(ctx, &nodev1.DeleteGroupRequest{
			Group: group, OwnedTopicId: uint64(id), Remaining: remaining,
		})
	}
	for {
		round := askRound(ctx, s, min(s.cfg.RequestTimeout, groupTimeout), topic, remaining.GetIndexes(), ask)
		for _, a := range round.answers {
			out.Partitions += a.GetPartitions()
		}
		out.Unavailable = append(out.Unavailable, round.failures...)
		if len(round.missed) == 0 || !wait(patience, nil, time.Now().Add(resetRetry)) {
			out.Unavailable = append(out.Unavailable, describeMissed(name, round.missed)...)
			break
		}
		remaining = &nodev1.PartitionIndexes{}
		for _, r := range round.missed {
			remaining.Indexes = append(remaining.Indexes, r.Partition.Index)
		}
	}
	if out.Partitions == 0 && len(out.Unavailable) == 0 {
		return nil, cluster.NoGroup(name, group)
	}
	slices.Sort(out.Unavailable)
	out.Unavailable = slices.Compact(out.Unavailable)
	return out, nil
}

// authorize authorizes a request. One that names the topic by ID (owned) was forwarded and must come from an agent.
func (h groupHandler) authorize(ctx context.Context, topic string, owned uint64) error {
	if owned != 0 {
		return cmp.Or(h.allow(ctx, false, ""), checkUnnamed(topic))
	}
	if err := cluster.ValidateTopicName(topic); err != nil {
		return err
	}
	return h.allow(ctx, false, topic)
}

// checkUnnamed refuses a topic name in a request that identifies its topic by ID, which would override the name.
func checkUnnamed(topic string) error {
	if topic != "" {
		return cluster.Invalid("topic", "cannot be combined with a topic ID")
	}
	return nil
}

// ownedOf returns the partitions of a topic that this node serves.
func (s *Service) ownedOf(id cluster.TopicID) []*ownedPartition {
	var out []*ownedPartition
	for _, r := range s.router.Routes(id) {
		if o, err := s.owned.get(r.Partition); err == nil {
			out = append(out, o)
		}
	}
	return out
}

// deleteHere deletes a group from this node's partitions. The response does not cover those that are being handed off.
func (s *Service) deleteHere(id cluster.TopicID, req *nodev1.DeleteGroupRequest) (*nodev1.DeleteGroupResponse, error) {
	out := &nodev1.DeleteGroupResponse{Covered: &nodev1.PartitionIndexes{}}
	wanted := selection(req.GetRemaining().GetIndexes())
	for _, o := range s.ownedOf(id) {
		if !wanted(o.partition) {
			continue
		}
		there, err := o.deleteGroup(req.GetGroup())
		if isHandoff(err) && req.GetRemaining() != nil {
			continue
		}
		if err != nil {
			return out, withDiskReason(err)
		}
		out.Covered.Indexes = append(out.Covered.Indexes, o.partition.Index)
		if there {
			out.Partitions++
		}
	}
	return out, nil
}

// addGroup merges g, a group's state on some partitions, into all. The caller sets the lag.
func addGroup(all map[string]*nodev1.ConsumerGroup, g *nodev1.ConsumerGroup) {
	had := all[g.GetGroup()]
	if had == nil {
		all[g.GetGroup()] = g
		return
	}
	had.Partitions += g.GetPartitions()
	had.Blocking = append(had.Blocking, g.GetBlocking()...)
	slices.SortFunc(had.Blocking, stalledFirst)
	had.Blocking = had.Blocking[:min(len(had.Blocking), maxBlocking)]
	if g.GetIdle().AsDuration() < had.GetIdle().AsDuration() {
		had.Idle = g.GetIdle()
	}
}

// maxBlocking bounds the blocking records listed per group.
const maxBlocking = 10

func stalledFirst(a, b *nodev1.BlockingRecord) int {
	switch {
	case a.GetStalled() == b.GetStalled():
		return cmp.Compare(a.GetPartition(), b.GetPartition())
	case a.GetStalled():
		return -1
	}
	return 1
}

func byName(all map[string]*nodev1.ConsumerGroup) []*nodev1.ConsumerGroup {
	return slices.SortedFunc(maps.Values(all), func(a, b *nodev1.ConsumerGroup) int {
		return strings.Compare(a.GetGroup(), b.GetGroup())
	})
}
