package planner

import (
	"cmp"
	"math"
	"slices"

	"github.com/naradctl/naradctl-plane/internal/cluster"
)

// none is the null index of a node, partition or topic.
const none int32 = -1

// unlimited is the free space of a node whose disk size is unknown.
const unlimited int64 = math.MaxInt64

// partitionFlags is a set of flags of a partition.
type partitionFlags uint8

const (
	// stuck moves hold no slot.
	stuck partitionFlags = 1 << iota
	// cooling partitions are in their post-move cooldown.
	cooling
	// listed partitions have an entry in facts.moving.
	listed
	pinned
	balanceOff
	manual // see Partition.Held
	// arrived partitions are listed in moveMemory.
	arrived
	awaitsTarget

	// immobile are the marks that exempt a partition from balancing.
	immobile = pinned | balanceOff | manual
)

func (m partitionFlags) when(set bool) partitionFlags {
	if set {
		return m
	}
	return 0
}

// facts is a View stored as parallel arrays, so that a pass reads only the fields that it needs. Nodes and partitions
// are indexed in key order, so breaking a tie by index breaks it by key.
type facts struct {
	nodes   []Node // the members sorted by ID, then non-members that are an owner or a target
	members int
	byID    map[cluster.NodeID]int32 // looked up, never iterated

	// By partition.
	index  []uint32
	owner  []int32
	target []int32 // none when the partition is stable
	epoch  []cluster.Epoch
	bytes  []cluster.Bytes
	marks  []partitionFlags
	staged map[cluster.PartitionID]cluster.Bytes // looked up, never iterated
	// homeOf has the Partition.Home of the partitions that have one.
	homeOf map[cluster.PartitionID]cluster.NodeID
	// moving lists every moving partition. It may also list finished ones, so check target.
	moving []int32

	topics   []topic
	children []int32 // indices of child topics; topic.kids is a range in it
	linked   bool    // children and the topics' relations are up to date

	pool pool
	// Set by Stores: the moves, number of partitions, and parent or follower topics of the other pools.
	elsewhere       usage
	otherPartitions int
	remote          map[cluster.TopicID][]remoteTopic
}

// topic describes one topic, whose partitions have the indices begin to end-1.
type topic struct {
	id         cluster.TopicID
	parentID   cluster.TopicID
	begin, end int32
	parent     int32 // index of the parent topic, or none
	kids       [2]int32
	related    bool
	follows    bool
	// The remaining fields belong to the current plan.
	counted int32 // partitions that count toward the shares
	leaving int32
	// most is an upper bound on the topic's partitions on any node above its share, or zero if not computed yet.
	most int32
}

// sortedBy returns in when it is sorted already, else a sorted copy.
func sortedBy[T any](in []T, cmp func(a, b T) int) []T {
	if slices.IsSortedFunc(in, cmp) {
		return in
	}
	out := slices.Clone(in)
	slices.SortFunc(out, cmp)
	return out
}

// id returns the key of partition i.
func (f *facts) id(i int32) cluster.PartitionID {
	return cluster.PartitionID{Topic: f.topics[f.topicOf(i)].id, Index: f.index[i]}
}

// size is the size of partition i, clamped below unlimited.
func (f *facts) size(i int32) int64 { return signed(f.bytes[i]) }

// topicOf returns the index of partition i's topic.
func (f *facts) topicOf(i int32) int32 {
	k, _ := slices.BinarySearchFunc(f.topics, i, func(t topic, i int32) int {
		switch {
		case t.end <= i:
			return -1
		case t.begin > i:
			return 1
		}
		return 0
	})
	return int32(k)
}

func (f *facts) searchTopic(id cluster.TopicID) (int, bool) {
	if n := len(f.topics); n > 0 && f.topics[n-1].id <= id {
		// Fast path: the newest topic or a new one.
		if f.topics[n-1].id == id {
			return n - 1, true
		}
		return n, false
	}
	return slices.BinarySearchFunc(f.topics, id, func(t topic, id cluster.TopicID) int { return cmp.Compare(t.id, id) })
}

func (f *facts) findTopic(id cluster.TopicID) int32 {
	if id == 0 {
		return none
	}
	i, ok := f.searchTopic(id)
	if !ok {
		return none
	}
	return int32(i)
}

// search returns the position of t's partition with the given index, or the insertion point and false if t lacks it.
func (f *facts) search(t *topic, index uint32) (int32, bool) {
	n := uint32(t.end - t.begin)
	if index < n {
		if i := t.begin + int32(index); f.index[i] == index {
			return i, true
		}
	} else if n == 0 || f.index[t.end-1] < index {
		return t.end, false
	}
	i, ok := slices.BinarySearch(f.index[t.begin:t.end], index)
	return t.begin + int32(i), ok
}

// at returns the position of topic t's partition with the given index, or none.
func (f *facts) at(t int32, index uint32) int32 {
	i, ok := f.search(&f.topics[t], index)
	if !ok {
		return none
	}
	return i
}

// link resolves the parent and child relations between topics.
func (f *facts) link() {
	if f.linked {
		return
	}
	f.linked = true
	for i := range f.topics {
		t := &f.topics[i]
		t.parent, t.kids, t.related = none, [2]int32{}, false
	}
	for i := range f.topics {
		t := &f.topics[i]
		if p := f.findTopic(t.parentID); p != none && p != int32(i) {
			t.parent, t.related, f.topics[p].related = p, true, true
			f.topics[p].kids[1]++
		}
	}
	// Store the children of each topic contiguously, in topic order.
	var at int32
	for i := range f.topics {
		t := &f.topics[i]
		n := t.kids[1]
		t.kids = [2]int32{at, at}
		at += n
	}
	f.children = make([]int32, at)
	for i := range f.topics {
		if p := f.topics[i].parent; p != none {
			k := &f.topics[p].kids
			f.children[k[1]] = int32(i)
			k[1]++
		}
	}
}

// budgetShare returns this pool's part of a search budget that all pools share.
func (f *facts) budgetShare(budget int) int {
	share := int64(budget) * int64(len(f.owner)+1) / int64(len(f.owner)+f.otherPartitions+1)
	return max(int(share), budget/20)
}

// signed converts b, clamped below unlimited.
func signed(b cluster.Bytes) int64 { return int64(min(b, cluster.Bytes(unlimited-1))) }

func saturatingAdd(a, b int64) int64 {
	if b > 0 && a > unlimited-1-b {
		return unlimited - 1
	}
	return a + b
}

func saturatingSub(a, b int64) int64 {
	if b > 0 && a < math.MinInt64+b {
		return math.MinInt64
	}
	return a - b
}
