package planner

import (
	"slices"
	"strings"

	"github.com/naradctl/naradctl-plane/internal/cluster"
)

// Board is an incrementally updated view with a cached plan. A caller that plans repeatedly keeps a Board and reports
// each change to it, so that the cost of planning depends on the changes rather than on the size of the cluster.
//
// The cached plan stays valid while the cluster follows it, that is, while targets are set as planned and moves flip.
// Plan then only admits what the limits allow. Any other change causes a replan. The cache does not affect the number
// of moves: a new Board of the same view plans as many.
//
// All partitions of a Board are in one pool; see [Stores].
//
// A Board is not safe for concurrent use. The caller owns the values that it returns, except for the lists of moved
// partitions.
type Board struct {
	facts
	cache  cachedPlan
	memory moveMemory
	// staleNodes tells Stores to recompute which nodes the board needs.
	staleNodes bool
	// reliefs is used only if the board is planned on its own. Stores has one relief state for all pools.
	reliefs reliefState
}

// NewBoard returns a board of v. It does not retain v.
func NewBoard(v View) *Board {
	b := &Board{facts: facts{byID: map[cluster.NodeID]int32{}, staged: map[cluster.PartitionID]cluster.Bytes{}}}
	b.homeOf = map[cluster.PartitionID]cluster.NodeID{}
	b.reliefs.last = slices.Clone(v.Relief)
	b.SetNodes(v.Nodes)
	parts := sortedBy(v.Partitions, func(a, b Partition) int { return a.ID.Compare(b.ID) })
	b.grow(len(parts))
	for i := range parts {
		b.Set(parts[i])
	}
	b.recall(v.Moved)
	return b
}

// Len is the number of partitions.
func (b *Board) Len() int { return len(b.owner) }

// View returns a copy of the current state, for dry runs.
func (b *Board) View() View {
	v := View{Nodes: slices.Clone(b.nodes[:b.members]), Partitions: make([]Partition, 0, len(b.owner))}
	v.Relief, v.Moved = slices.Clone(b.reliefs.last), b.movedList()
	for _, t := range b.topics {
		for i := t.begin; i < t.end; i++ {
			p := Partition{
				ID: cluster.PartitionID{Topic: t.id, Index: b.index[i]}, Owner: b.name(b.owner[i]),
				Target: b.name(b.target[i]),
				Epoch:  b.epoch[i], Parent: t.parentID, Store: b.pool.store, Require: b.pool.require, Bytes: b.bytes[i],
				Stuck: b.marks[i]&stuck != 0, Cooling: b.marks[i]&cooling != 0, Follows: t.follows,
				Pinned: b.marks[i]&pinned != 0, BalanceOff: b.marks[i]&balanceOff != 0, Held: b.marks[i]&manual != 0,
			}
			p.Staged, p.Home, p.AwaitsTarget = b.staged[p.ID], b.homeOf[p.ID], b.marks[i]&awaitsTarget != 0
			v.Partitions = append(v.Partitions, p)
		}
	}
	return v
}

// Plan decides what should move. See the function [Plan].
func (b *Board) Plan(lim Limits) Result {
	relief := b.reliefs.plan(b.nodes[:b.members], []*Board{b}, lim)
	r := b.planPool(lim)
	r.Relief, r.Moved = relief, b.movedList()
	return r
}

// planPool plans the board's pool. The caller has set its relief moves.
func (b *Board) planPool(lim Limits) Result {
	if r, ok := b.admitCached(lim); ok && !b.cache.mayImprove(r) {
		return r
	}
	b.replan(lim)
	r, _ := b.admitCached(lim) // cannot fail for a fresh plan
	return r
}

// SetNodes replaces all nodes.
func (b *Board) SetNodes(nodes []Node) {
	nodes = sortedBy(nodes, func(a, b Node) int { return strings.Compare(string(a.ID), string(b.ID)) })
	if !slices.EqualFunc(nodes, b.nodes[:b.members], func(a, b Node) bool { return a.ID == b.ID }) {
		b.renumber(nodes)
		b.reliefs.calm = false
		b.changed()
		return
	}
	for i := range nodes {
		b.setNode(i, nodes[i])
	}
}

// setNode replaces the node at index i. A change of disk usage alone keeps the cached plan, unless free space
// constrained that plan.
func (b *Board) setNode(i int, n Node) {
	old := &b.nodes[i]
	if *old == n {
		return
	}
	was, now, rest := b.poolDisk(old), b.poolDisk(&n), *old
	rest.DiskTotal, rest.DiskFree, rest.DiskReleasing = n.DiskTotal, n.DiskFree, n.DiskReleasing
	rest.DiskReserved, rest.Disks = n.DiskReserved, n.Disks
	// The size of some file systems changes with every write, so a change of less than 1 % counts as usage.
	resized := max(was.Total, now.Total)-min(was.Total, now.Total) > was.Total/100
	if rest != n || was.Slow != now.Slow || resized {
		b.changed()
	} else if was != now && b.cache.spaceLimited {
		b.invalidate()
	}
	*old, b.reliefs.calm = n, false
}

// SetNode replaces one node. If the node is not a member, it changes nothing and returns false.
func (b *Board) SetNode(n Node) bool {
	i, ok := b.byID[n.ID]
	if !ok || int(i) >= b.members {
		return false
	}
	b.setNode(int(i), n)
	return true
}

// Set adds or replaces one partition.
func (b *Board) Set(p Partition) { b.set(&p) }

func (b *Board) set(p *Partition) {
	owner, target := b.intern(p.Owner), none
	if p.Target != "" {
		target = b.intern(p.Target)
	}
	i := b.locate(p)
	marks := stuck.when(p.Stuck) | cooling.when(p.Cooling) | awaitsTarget.when(p.AwaitsTarget) |
		pinned.when(p.Pinned) | balanceOff.when(p.BalanceOff) | manual.when(p.Held)
	if (marks^b.marks[i])&immobile != 0 {
		b.changed()
	}
	if (marks^b.marks[i])&awaitsTarget != 0 && target != none && !b.nodes[target].Alive {
		b.invalidate()
	}
	b.record(i, owner, p.Bytes)
	b.setHome(i, p)
	if b.cache.valid {
		b.trackAssignment(i, owner, target, p.Cooling)
		b.trackSize(i, p.Bytes)
	}
	if target != none && b.marks[i]&listed == 0 {
		b.marks[i] |= listed
		b.moving = append(b.moving, i)
	}
	b.owner[i], b.target[i], b.epoch[i], b.bytes[i] = owner, target, p.Epoch, p.Bytes
	b.marks[i] = b.marks[i]&(listed|arrived) | marks
	if target != none && p.Staged > 0 {
		b.staged[p.ID] = p.Staged
	} else {
		delete(b.staged, p.ID)
	}
}

// DropTopic removes a topic and its partitions. It takes time linear in the number of partitions on the board.
func (b *Board) DropTopic(id cluster.TopicID) {
	k := b.findTopic(id)
	if k == none {
		return
	}
	t := b.topics[k]
	for i := t.begin; i < t.end; i++ {
		p := cluster.PartitionID{Topic: id, Index: b.index[i]}
		delete(b.staged, p)
		delete(b.homeOf, p)
	}
	from, to := int(t.begin), int(t.end)
	b.index = slices.Delete(b.index, from, to)
	b.owner = slices.Delete(b.owner, from, to)
	b.target = slices.Delete(b.target, from, to)
	b.epoch = slices.Delete(b.epoch, from, to)
	b.bytes = slices.Delete(b.bytes, from, to)
	b.marks = slices.Delete(b.marks, from, to)
	b.topics = slices.Delete(b.topics, int(k), int(k)+1)
	b.changed()
	for j := int(k); j < len(b.topics); j++ {
		b.topics[j].begin -= int32(to - from)
		b.topics[j].end -= int32(to - from)
	}
	b.reindexMoves()
}

// locate returns the index of partition p, adding it if necessary.
func (b *Board) locate(p *Partition) int32 {
	k, known := b.searchTopic(p.ID.Topic)
	if !known {
		begin := int32(len(b.owner))
		if k < len(b.topics) {
			begin = b.topics[k].begin
		}
		b.topics = slices.Insert(b.topics, k, topic{id: p.ID.Topic, begin: begin, end: begin})
	}
	t := &b.topics[k]
	if t.parentID != p.Parent || t.follows != p.Follows || !known {
		t.parentID, t.follows, b.linked = p.Parent, p.Follows, false
		b.invalidate()
	}
	i, ok := b.search(t, p.ID.Index)
	if ok {
		return i
	}
	// New topics have the highest IDs, so this is nearly always an append.
	b.index, b.owner, b.target = insert(b.index, i, p.ID.Index), insert(b.owner, i, none), insert(b.target, i, none)
	b.epoch, b.bytes, b.marks = insert(b.epoch, i, 0), insert(b.bytes, i, 0), insert(b.marks, i, 0)
	last := int(i) == len(b.owner)-1
	t.end++
	for j := k + 1; j < len(b.topics); j++ {
		b.topics[j].begin++
		b.topics[j].end++
	}
	if b.changed(); !last {
		b.reindexMoves()
	}
	return i
}

// insert is slices.Insert with a fast path for appending.
func insert[T any](s []T, i int32, v T) []T {
	if int(i) == len(s) {
		return append(s, v)
	}
	return slices.Insert(s, int(i), v)
}

func (b *Board) grow(n int) {
	b.index, b.owner, b.target = slices.Grow(b.index, n), slices.Grow(b.owner, n), slices.Grow(b.target, n)
	b.epoch, b.bytes, b.marks = slices.Grow(b.epoch, n), slices.Grow(b.bytes, n), slices.Grow(b.marks, n)
}

// reindexMoves rebuilds the list of moving partitions after indices have shifted.
func (b *Board) reindexMoves() {
	b.moving = b.moving[:0]
	for i, t := range b.target {
		b.marks[i] &^= listed
		if t != none {
			b.marks[i] |= listed
			b.moving = append(b.moving, int32(i))
		}
	}
	b.linked = false
	b.invalidate()
}

// intern returns the index of a node. An unknown node is appended after the members and treated as dead.
func (b *Board) intern(id cluster.NodeID) int32 {
	if i, ok := b.byID[id]; ok {
		return i
	}
	i := int32(len(b.nodes))
	b.nodes = append(b.nodes, Node{ID: id})
	b.byID[id] = i
	b.invalidate()
	return i
}

// renumber replaces the members. Former members that are still an owner or a target are appended after them.
func (b *Board) renumber(nodes []Node) {
	old := b.nodes
	b.nodes, b.members = slices.Clone(nodes), len(nodes)
	clear(b.byID)
	for i := range b.nodes {
		b.byID[b.nodes[i].ID] = int32(i)
	}
	now := make([]int32, len(old))
	for i := range now {
		now[i] = none
	}
	to := func(i int32) int32 {
		if now[i] == none {
			now[i] = b.intern(old[i].ID)
		}
		return now[i]
	}
	for i := range b.owner {
		b.owner[i] = to(b.owner[i])
		if b.target[i] != none {
			b.target[i] = to(b.target[i])
		}
	}
}
