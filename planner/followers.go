package planner

import (
	"slices"

	"github.com/naradctl/naradctl-plane/internal/cluster"
)

// A follower partition and its parent are peers: they hold the same records, so they should not fail together.
// These are the costs of a pair that shares a failure domain. A node outweighs any realistic number of zones.
const (
	sharedZoneCost = 1
	sharedNodeCost = 1 << 10
)

// peer locates one peer of a partition. An index is none if this board does not know the node or zone.
type peer struct {
	// node and zone are where the peer will be once the plan is complete.
	node, zone int32
	owner      int32
	// follower is the follower of the pair.
	follower cluster.PartitionID
}

// remoteTopic is a parent or follower topic in another pool.
type remoteTopic struct {
	board        *Board
	id, follower cluster.TopicID
}

// linkPools connects followers with parents in other pools. Linked pools are replanned together, because each plan
// depends on the others.
func (s *Stores) linkPools() {
	invalid := slices.ContainsFunc(s.boards, func(b *Board) bool { return len(b.remote) > 0 && !b.cache.valid })
	if !s.linked {
		s.linked, invalid = true, true
		for _, b := range s.boards {
			if len(b.remote) > 0 {
				b.invalidate()
			}
			b.link()
			b.remote = map[cluster.TopicID][]remoteTopic{}
		}
		for _, b := range s.boards {
			s.linkFollowersOf(b)
		}
	}
	for _, b := range s.boards {
		if invalid && len(b.remote) > 0 {
			b.invalidate()
		}
	}
}

func (s *Stores) linkFollowersOf(b *Board) {
	for _, t := range b.topics {
		if !t.follows || t.parent != none {
			continue
		}
		for _, other := range s.boards {
			if other != b && other.findTopic(t.parentID) != none {
				b.remote[t.id] = append(b.remote[t.id], remoteTopic{other, t.parentID, t.id})
				other.remote[t.parentID] = append(other.remote[t.parentID], remoteTopic{b, t.id, t.id})
			}
		}
	}
}

// hasFollowers reports whether any topic of the board is a follower, or has a parent or follower in another pool.
func (f *facts) hasFollowers() bool {
	return len(f.remote) > 0 || slices.ContainsFunc(f.topics, func(t topic) bool { return t.follows })
}

// peersOf returns the peers of partition i, reusing buf.
func (s *state) peersOf(i int32, buf []peer) []peer {
	t, index, peers := &s.topics[s.topicOf(i)], s.index[i], buf[:0]
	add := func(other int32, follower cluster.TopicID) {
		if j := s.at(other, index); j != none {
			n := s.finalNode(j)
			peers = append(peers, peer{n, s.zone[n], s.owner[j], cluster.PartitionID{Topic: follower, Index: index}})
		}
	}
	if t.follows && t.parent != none {
		add(t.parent, t.id)
	}
	for _, child := range s.children[t.kids[0]:t.kids[1]] {
		if s.topics[child].follows {
			add(child, s.topics[child].id)
		}
	}
	for _, r := range s.remote[t.id] {
		peers = s.appendRemotePeer(peers, r, index)
	}
	return peers
}

// finalNode returns where partition i will be once the plan is complete.
func (s *state) finalNode(i int32) int32 {
	if s.pos[i] == none {
		return s.owner[i]
	}
	return s.pos[i]
}

// appendRemotePeer appends the partition of r with the given index, translated to this board's nodes and zones.
func (s *state) appendRemotePeer(peers []peer, r remoteTopic, index uint32) []peer {
	b := r.board
	j := b.at(b.findTopic(r.id), index)
	if j == none {
		return peers
	}
	n := b.owner[j]
	switch {
	case b.cache.valid:
		n = b.cache.finalNode(j)
	case b.target[j] != none:
		n = b.target[j]
	default: // the other pool is planned after this one, and will plan its returns first
		if to, known := b.byID[b.homeOf[b.id(j)]]; known && b.takesBack(to) && b.nodes[to].Alive {
			n = to
		}
	}
	translate := func(n int32) int32 {
		if local, ok := s.byID[b.name(n)]; ok {
			return local
		}
		return none
	}
	p := peer{translate(n), none, translate(b.owner[j]), cluster.PartitionID{Topic: r.follower, Index: index}}
	if zone, ok := slices.BinarySearch(s.zoneNames, b.nodes[n].Zone); ok {
		p.zone = int32(zone)
	}
	return append(peers, p)
}

// sharingCost is the cost of putting a partition with these peers on node n.
func (s *state) sharingCost(peers []peer, n int32) (cost int) {
	for _, p := range peers {
		switch {
		case p.node == n:
			cost += sharedNodeCost
		case p.zone == s.zone[n] && s.multiZone:
			cost += sharedZoneCost
		}
	}
	return cost
}

// addsSharing reports whether moving partition i to node n brings it closer to its peers.
func (s *state) addsSharing(i, n int32) bool {
	peers := s.peersOf(i, nil)
	return s.sharingCost(peers, n) > s.sharingCost(peers, s.pos[i])
}

func sortedSet(ids []cluster.PartitionID) []cluster.PartitionID {
	slices.SortFunc(ids, cluster.PartitionID.Compare)
	return slices.Compact(ids)
}
