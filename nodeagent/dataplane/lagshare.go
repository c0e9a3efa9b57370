package dataplane

import (
	"context"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/naradctl/naradctl-plane/internal/cluster"
	nodev1 "github.com/naradctl/naradctl-plane/proto/naradnode/v1"
)

const (
	// maxAsked bounds the peers that a call of LagShares asks for group names, to keep the cost independent of the
	// cluster's size.
	maxAsked = 32
	// At least minInTurn peers are chosen round-robin, so every peer is asked within a bounded number of calls.
	minInTurn = maxAsked / 2
	// namesTimeout is how long an unresponsive peer delays LagShares.
	namesTimeout = 2 * time.Second
	// maxGroupNames bounds the group names in one response to a peer.
	maxGroupNames = 5000
	// zeroFor is how long a share is reported as zero after the topic's records have left this node. A receiver of
	// pushed metrics would otherwise keep the last value for minutes, and add it to that of the new owner.
	zeroFor = 2 * time.Minute
)

// LagShare is this node's part of the lag of one topic's groups. The parts of all nodes add up to the lag.
type LagShare struct {
	Topic string
	// Groups has the unacknowledged records in this node's partitions and ingress queue.
	Groups map[string]uint64
	// Partial means that the sum over all nodes may be too low, because a node or a partition is unavailable, or
	// because not all nodes may know of a group yet.
	Partial bool
}

// lagMemory holds the state of LagShares between calls.
type lagMemory struct {
	sync.Mutex
	// witnesses are peers that named a group which this node does not know. They are asked first, and the others in
	// turn, starting at next.
	witnesses map[cluster.NodeID]bool
	next      int
	// last has the groups of each topic's latest share that had records.
	last map[cluster.TopicID]reportedGroups
	// known has the groups of each share in the previous call.
	known map[cluster.TopicID]knownGroups
}

type knownGroups struct {
	names []string
	// asks is set if the share has records, so that this node asks for the other owners' groups.
	asks bool
	// calls counts the calls since names or asks changed.
	calls int
}

type reportedGroups struct {
	names []string
	at    time.Time
}

// share is the state of one topic during LagShares.
type share struct {
	lagTotals
	topic cluster.Topic
	// mine and others are this node's partitions and the other owners.
	mine    []uint32
	others  map[cluster.NodeID]bool
	partial bool
}

// LagShares returns this node's share of the lag in each topic that it has partitions or queued records of. It asks
// other owners for the names of groups that have not read here yet.
func (s *Service) LagShares(ctx context.Context) []LagShare {
	queued := s.in.recordsByTopic()
	shares, nodes := s.router.sharesOf(s.deps.Self, queued), s.router.nodeRoutes()
	anyDead := slices.ContainsFunc(nodes, func(n Route) bool { return !n.Alive })
	for id, sh := range shares {
		sh.partial = sh.partial || anyDead && !sh.topic.Follows // a dead node may have queued records
		sh.add(queued[id])
		for _, index := range sh.mine {
			l, ok := s.openLog(cluster.PartitionID{Topic: id, Index: index})
			if !ok {
				sh.partial = true
				continue
			}
			b := backlogOf(l)
			if b.Fenced {
				sh.partial = true
				continue
			}
			sh.add(b.Records)
			for _, g := range b.Groups {
				sh.know(g.Name, g.Left, b.Records)
			}
		}
	}
	s.learnGroups(ctx, shares, nodes)

	out := map[cluster.TopicID]LagShare{}
	s.lag.Lock()
	defer s.lag.Unlock()
	s.lag.markUnsettled(shares, len(nodes)-1)
	now := s.deps.Now()
	for id, sh := range shares {
		out[id] = LagShare{Topic: sh.topic.Name, Groups: map[string]uint64{}, Partial: sh.partial}
		for group := range sh.acked {
			out[id].Groups[group] = sh.lag(group)
		}
		if sh.records > 0 {
			s.lag.last[id] = reportedGroups{slices.Collect(maps.Keys(sh.acked)), now}
		}
	}
	for id, last := range s.lag.last {
		topic, exists := s.router.TopicByID(id)
		switch {
		case !exists || now.Sub(last.at) > zeroFor:
			delete(s.lag.last, id)
		case len(out[id].Groups) == 0:
			out[id] = LagShare{Topic: topic.Name, Groups: map[string]uint64{}, Partial: out[id].Partial}
			for _, group := range last.names {
				out[id].Groups[group] = 0
			}
		}
	}
	return slices.Collect(maps.Values(out))
}

// markUnsettled makes a share partial after its groups have changed, for as many calls as it takes to ask every peer.
// Until then this node may lack a peer's group, and a peer that is scraped as often may lack this node's. The caller
// holds the lock.
func (m *lagMemory) markUnsettled(shares map[cluster.TopicID]*share, peers int) {
	if peers <= maxAsked {
		m.known = nil
		return
	}
	round := (peers + minInTurn - 1) / minInTurn
	known := make(map[cluster.TopicID]knownGroups, len(shares))
	for id, sh := range shares {
		k := knownGroups{names: slices.Sorted(maps.Keys(sh.acked)), asks: sh.records > 0}
		if was, ok := m.known[id]; ok && was.asks == k.asks && slices.Equal(was.names, k.names) {
			k.calls = was.calls + 1
		}
		known[id] = k
		sh.partial = sh.partial || len(sh.others) > 0 && k.calls < round
	}
	m.known = known
}

// openLog returns a partition's log if it is open. Unlike Deps.Logs, it does not ask for the partition to be opened.
func (s *Service) openLog(p cluster.PartitionID) (Log, bool) {
	if s.deps.Store != nil {
		l, err := s.deps.Store.Log(p)
		return l, err == nil
	}
	l, err := s.deps.Logs(p)
	return l, err == nil
}

// sharesOf returns an empty share for each log topic of which a node has partitions or queued records.
func (r *Router) sharesOf(self cluster.NodeID, queued map[cluster.TopicID]uint64) map[cluster.TopicID]*share {
	r.mu.RLock()
	defer r.mu.RUnlock()
	out := map[cluster.TopicID]*share{}
	for id, t := range r.mu.topics {
		mine := func(a routeAssignment) bool { return a.owner == self }
		if t.topic.ID != id || t.topic.Store != "" || queued[id] == 0 && !slices.ContainsFunc(t.parts, mine) {
			continue
		}
		sh := &share{topic: t.topic, others: map[cluster.NodeID]bool{}}
		for i, a := range t.parts {
			if mine(a) {
				sh.mine = append(sh.mine, uint32(i))
			} else {
				sh.others[a.owner] = true
			}
		}
		for owner := range sh.others {
			sh.partial = sh.partial || r.mu.nodes[owner].Status != cluster.NodeAlive
		}
		out[id] = sh
	}
	return out
}

// learnGroups adds the groups that only other owners know to the shares that have records.
func (s *Service) learnGroups(ctx context.Context, shares map[cluster.TopicID]*share, nodes []Route) {
	topicsAt := map[cluster.NodeID][]uint64{}
	for id, sh := range shares {
		for owner := range sh.others {
			if sh.records > 0 {
				topicsAt[owner] = append(topicsAt[owner], uint64(id))
			}
		}
	}
	useless := func(n Route) bool { return !n.Alive || topicsAt[n.Owner] == nil }
	asked := s.lag.choose(slices.DeleteFunc(slices.Clone(nodes), useless))
	ctx, cancel := context.WithTimeout(ctx, namesTimeout)
	defer cancel()
	answers := make([]*nodev1.ListGroupsResponse, len(asked))
	each(slices.All(asked), func(i int, n Route) {
		req := &nodev1.ListGroupsRequest{NamesOfTopicIds: topicsAt[n.Owner]}
		answers[i], _ = s.peers.to(n).groups.ListGroups(ctx, req) // a missing answer makes the shares partial
	})
	witnesses := map[cluster.NodeID]bool{}
	for i, n := range asked {
		if answers[i] == nil {
			for _, id := range topicsAt[n.Owner] {
				shares[cluster.TopicID(id)].partial = true
			}
		}
		for _, names := range answers[i].GetNames() {
			sh := shares[cluster.TopicID(names.GetTopicId())]
			if sh == nil {
				continue
			}
			for _, group := range names.GetGroups() {
				if _, known := sh.acked[group]; !known {
					sh.know(group, 0, 0)
					witnesses[n.Owner] = true
				}
			}
		}
	}
	s.lag.Lock()
	defer s.lag.Unlock()
	s.lag.witnesses = witnesses
}

// choose returns at most maxAsked of the peers.
func (m *lagMemory) choose(peers []Route) []Route {
	if len(peers) <= maxAsked {
		return peers
	}
	m.Lock()
	defer m.Unlock()
	var out []Route
	for _, p := range peers {
		if m.witnesses[p.Owner] && len(out) < maxAsked-minInTurn {
			out = append(out, p)
		}
	}
	for range peers {
		if len(out) == maxAsked {
			break
		}
		m.next = (m.next + 1) % len(peers)
		if p := peers[m.next]; !slices.Contains(out, p) {
			out = append(out, p)
		}
	}
	return out
}

// groupNames lists the groups that this node's partitions of some topics know.
func (s *Service) groupNames(topics []uint64) *nodev1.ListGroupsResponse {
	out, count := &nodev1.ListGroupsResponse{}, 0
	for _, id := range topics {
		names := map[string]bool{}
		for _, index := range s.router.indexesOf(cluster.TopicID(id), s.deps.Self) {
			if l, ok := s.openLog(cluster.PartitionID{Topic: cluster.TopicID(id), Index: index}); ok {
				for _, g := range l.Groups() {
					names[g.Name] = true
				}
			}
		}
		if list := slices.Sorted(maps.Keys(names)); len(list) > 0 && count < maxGroupNames {
			list = list[:min(len(list), maxGroupNames-count)]
			out.Names = append(out.Names, &nodev1.GroupNames{TopicId: id, Groups: list})
			count += len(list)
		}
	}
	return out
}

// indexesOf returns the partitions of a topic that a node owns.
func (r *Router) indexesOf(id cluster.TopicID, owner cluster.NodeID) (out []uint32) {
	r.mu.RLock()
	defer r.mu.RUnlock()
	if t, ok := r.mu.topics[id]; ok {
		for i, a := range t.parts {
			if a.owner == owner {
				out = append(out, uint32(i))
			}
		}
	}
	return out
}
