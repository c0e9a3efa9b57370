package dataplane

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/dustin/go-humanize/english"
	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/naradctl/naradctl-plane/internal/cluster"
	"github.com/naradctl/naradctl-plane/nodeagent/partitionlog"
	nodev1 "github.com/naradctl/naradctl-plane/proto/naradnode/v1"
)

// A group's lag is the number of records that it has yet to acknowledge. A partition does not know a group that has
// never read it, and an ingress queue knows no groups, so all their records count for every group of the topic.

// backlogger is an optional interface of a Log. Without it, lost offsets count as records.
type backlogger interface {
	Backlog() partitionlog.Backlog
}

var _ backlogger = (*partitionlog.Log)(nil)

func backlogOf(l Log) partitionlog.Backlog {
	if b, ok := l.(backlogger); ok {
		return b.Backlog()
	}
	start := l.LogStart()
	return partitionlog.Backlog{Groups: l.Groups(), Records: uint64(l.HWM() - start)}
}

// lagTotals adds up the lag of groups over parts of a topic.
type lagTotals struct {
	// records is the lag of a group that no part knows.
	records uint64
	// acked is, by group, how many of those records it has acknowledged.
	acked map[string]uint64
}

// add counts a part's records. Call know for each group that the part knows.
func (t *lagTotals) add(records uint64) { t.records += records }

// know records that a group has not yet acknowledged left of the total records in one part of the topic.
func (t *lagTotals) know(group string, left, total uint64) {
	if t.acked == nil {
		t.acked = map[string]uint64{}
	}
	t.acked[group] += total - min(left, total)
}

func (t *lagTotals) lag(group string) uint64 { return t.records - t.acked[group] }

// groupsHere reports the lag of a topic's groups in the selected local partitions, and the topic's queued records. A
// nil selection, which older agents send, means all local partitions.
func (s *Service) groupsHere(id cluster.TopicID, selected *nodev1.PartitionIndexes) *nodev1.ListGroupsResponse {
	indexes := selected.GetIndexes()
	if selected == nil {
		for _, o := range s.ownedOf(id) {
			indexes = append(indexes, o.partition.Index)
		}
	}
	out := &nodev1.ListGroupsResponse{}
	all := map[string]*nodev1.ConsumerGroup{}
	var sum lagTotals
	for _, index := range indexes {
		o, err := s.owned.get(cluster.PartitionID{Topic: id, Index: index})
		if err != nil {
			out.NotOwned = append(out.NotOwned, index)
			continue
		}
		b := backlogOf(o.log)
		if b.Fenced {
			out.NotOwned = append(out.NotOwned, index)
			continue
		}
		sum.add(b.Records)
		for _, g := range b.Groups {
			sum.know(g.Name, g.Left, b.Records)
			addGroup(all, &nodev1.ConsumerGroup{
				Group: g.Name, Partitions: 1, Idle: durationpb.New(g.Idle), Blocking: o.blocking(g.Name),
			})
		}
	}
	out.Groups, out.Unread = withLag(all, sum), &sum.records
	// Counted last, so that a record that is being delivered to a local partition is not counted twice.
	out.Queued = s.in.recordsByTopic()[id]
	return out
}

func withLag(all map[string]*nodev1.ConsumerGroup, sum lagTotals) []*nodev1.ConsumerGroup {
	for name, g := range all {
		g.Left = sum.lag(name)
	}
	return byName(all)
}

// recordsByTopic counts the queued records.
func (in *ingress) recordsByTopic() map[cluster.TopicID]uint64 {
	in.mu.Lock()
	defer in.mu.Unlock()
	out := map[cluster.TopicID]uint64{}
	for p, q := range in.mu.queues {
		out[p.Topic] += q.disk.records + amountOf(q.mem...).records
	}
	return out
}

// No node serves a partition between the flip and the opening, so an incomplete listing is retried.
const (
	listAttempts   = 5
	listRetryAfter = 100 * time.Millisecond
)

// listGroups lists a topic's groups with their lag in the whole cluster.
func (s *Service) listGroups(ctx context.Context, name string) (*nodev1.ListGroupsResponse, error) {
	for attempt := 1; ; attempt++ {
		topic, err := s.router.Await(ctx, name)
		if err != nil {
			return nil, err
		}
		changed := s.router.TopicChanged(topic.ID)
		out, retry := sumGroups(topic, s.askForGroups(ctx, topic))
		if !retry || attempt == listAttempts || ctx.Err() != nil {
			return out, nil
		}
		wait(ctx, changed, time.Now().Add(listRetryAfter))
	}
}

// groupReport is one node's part of a listing.
type groupReport struct {
	node  Route
	owned []uint32
	// answer is nil if the node is dead or err is set.
	answer *nodev1.ListGroupsResponse
	err    error
}

// askForGroups collects a topic's consumer groups. Each owner is asked only about the partitions routed to that owner,
// to avoid counting a moving partition twice. The other nodes are asked too, because any node may have queued records.
func (s *Service) askForGroups(ctx context.Context, topic cluster.Topic) []groupReport {
	owned := map[cluster.NodeID][]uint32{}
	for _, r := range s.router.Routes(topic.ID) {
		owned[r.Owner] = append(owned[r.Owner], r.Partition.Index)
	}
	var reports []groupReport
	for _, node := range s.router.nodeRoutes() {
		if len(owned[node.Owner]) > 0 || !topic.Follows {
			reports = append(reports, groupReport{node: node, owned: owned[node.Owner]})
		}
	}
	each(slices.All(reports), func(i int, r groupReport) {
		if r.node.Alive || r.node.Owner == s.deps.Self {
			ctx, cancel := context.WithTimeout(ctx, min(s.cfg.RequestTimeout, groupTimeout))
			defer cancel()
			reports[i].answer, reports[i].err = s.peers.to(r.node).groups.ListGroups(ctx, &nodev1.ListGroupsRequest{
				OwnedTopicId: uint64(topic.ID), Owned: &nodev1.PartitionIndexes{Indexes: r.owned},
			})
		}
	})
	return reports
}

// nodeRoutes returns a route to each node, sorted by ID.
func (r *Router) nodeRoutes() []Route {
	r.mu.RLock()
	defer r.mu.RUnlock()
	out := make([]Route, 0, len(r.mu.nodes))
	for _, id := range slices.Sorted(maps.Keys(r.mu.nodes)) {
		n := r.mu.nodes[id]
		out = append(out, Route{Owner: id, Address: n.Address, Alive: n.Status == cluster.NodeAlive})
	}
	return out
}

// sumGroups merges the nodes' reports. retry is set if a partition was not open, and every live node has answered.
func sumGroups(topic cluster.Topic, reports []groupReport) (out *nodev1.ListGroupsResponse, retry bool) {
	out = &nodev1.ListGroupsResponse{}
	miss := func(format string, args ...any) {
		out.Unavailable = append(out.Unavailable, fmt.Sprintf(format, args...))
	}
	all := map[string]*nodev1.ConsumerGroup{}
	var sum lagTotals
	unowned, failed := int(topic.Partitions), false
	for _, r := range reports {
		unowned -= len(r.owned)
		holds := "any records in its ingress queue"
		if len(r.owned) > 0 {
			holds = english.Plural(len(r.owned), "partition", "") + " and " + holds
		}
		id, total := r.node.Owner, r.answer.GetUnread()
		switch {
		case r.err != nil:
			failed = true
			miss("%s does not answer, with %s: %v", id, holds, r.err)
			continue
		case r.answer == nil:
			miss("%s is dead, with %s", id, holds)
			continue
		case r.answer.Unread == nil:
			miss("%s runs an earlier version, which omits unread partitions and queued records", id)
			if len(r.owned) == 0 {
				continue
			}
			// The partitions hold at least what the slowest group has left.
			for _, g := range r.answer.GetGroups() {
				total = max(total, g.GetLeft())
			}
		case len(r.answer.GetNotOwned()) > 0:
			retry = true
			miss("%s does not serve %s now", id, english.Plural(len(r.answer.GetNotOwned()), "partition", ""))
		}
		out.Queued += r.answer.GetQueued()
		sum.add(total + r.answer.GetQueued())
		for _, g := range r.answer.GetGroups() {
			sum.know(g.GetGroup(), g.GetLeft(), total)
			addGroup(all, g)
		}
	}
	if unowned > 0 {
		miss("%s no known owner", english.Plural(unowned, "partition has", "partitions have"))
	}
	out.Groups, out.Unread = withLag(all, sum), &sum.records
	return out, retry && !failed
}
