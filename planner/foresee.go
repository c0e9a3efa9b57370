package planner

import (
	"fmt"
	"math"
	"slices"
	"strconv"

	"github.com/naradctl/naradctl-plane/internal/cluster"
)

// Held is a move that should be made and that the limits hold back for now.
type Held struct {
	Move Move
	// Why names the limit, with its number.
	Why string
}

const (
	heldPaused       = "rebalancing is paused"
	heldOnHold       = "rebalancing is on hold"
	heldWindow       = "the rebalance window is closed"
	heldCompensation = "drains and separating moves start first"
)

// hold lists what the limits hold back, when that is asked for. Without a reason one of the limits is it.
func (a *round) hold(i int32, why string) {
	if !a.explain {
		return
	}
	h := Held{Why: why}
	if a.dest[i] == none {
		h.Move = a.cancellation(i)
	} else {
		h.Move = a.move(i)
	}
	if h.Why == "" {
		h.Why = a.limit(i)
	}
	a.Held = append(a.Held, h)
}

// limit says why the planned move of partition i does not fit.
func (a *round) limit(i int32) string {
	from, to := a.owner[i], a.dest[i]
	all, per := a.lim.MaxInFlight, int32(min(a.lim.MaxPerNode, math.MaxInt32))
	has := a.holds(i)
	switch {
	case a.lim.Paused:
		return heldPaused
	case !has && all > 0 && a.slots.all >= all:
		return fmt.Sprintf("%d moves are in flight (max_in_flight_moves=%d)", a.slots.all, all)
	case !has && per > 0 && a.slots.src[from] >= per:
		return fmt.Sprintf("%s is the source of %d moves (max_moves_per_node=%d)",
			a.name(from), a.slots.src[from], a.lim.MaxPerNode)
	}
	return fmt.Sprintf("%s is the destination of %d moves (max_moves_per_node=%d)",
		a.name(to), a.slots.dst[to], a.lim.MaxPerNode)
}

// WhatIf changes the view before it is planned. The zero value changes nothing.
type WhatIf struct {
	// Drain are nodes that drain, beside those that do already.
	Drain []cluster.NodeID
	// Add is how many empty nodes join. They are alike: with the smallest disk of those that are known, each in
	// one of the present zones in turn.
	Add int
	// AddLabels are the labels of the added nodes.
	AddLabels Labels
	// OverridePins lets pinned partitions leave the nodes in Drain.
	OverridePins bool
}

// MaxAdd bounds WhatIf.Add.
const MaxAdd = 1000

// Foresight is a plan with everything that it leads to.
type Foresight struct {
	// Moves would be proposed now, in this order. Held come after them, as slots get free.
	Moves []Move
	Held  []Held
	// Blocked is what should move and can't.
	Blocked []Blocked
	// Nodes are all nodes by id, those that were added included.
	Nodes []NodeForesight
	// Bytes is the size of Moves and Held; cancellations move nothing.
	Bytes cluster.Bytes
	// Paused and Settling say what keeps the planner from making moves that this plan may therefore lack:
	// the setting, and nodes that joined too recently to receive.
	Paused   bool
	Settling []cluster.NodeID
}

// NodeForesight is one node before and after a plan and the moves in flight.
type NodeForesight struct {
	Node cluster.NodeID
	// Added says that the node does not exist, but for WhatIf.Add.
	Added, Alive, Draining bool
	// Before counts what the node owns, After what it owns when all moves have ended.
	Before, After           int
	BytesBefore, BytesAfter cluster.Bytes
	// In and Out count planned moves; Inbound and Outbound moves in flight.
	In, Out           int
	Inbound, Outbound int
	// DiskTotal is zero when it is unknown. DiskAfter is what is used when all moves have ended and old
	// copies are reclaimed.
	DiskTotal, DiskBefore, DiskAfter cluster.Bytes
}

// Foresee plans a what-if and sums it up. The error is nil or a *cluster.Error: ReasonNotFound for an unknown
// node, ReasonInvalid for too many to add.
func Foresee(v View, lim Limits, w WhatIf) (Foresight, error) {
	changed, err := w.apply(v)
	if err != nil {
		return Foresight{}, err
	}
	all, r := foresee(changed, lim)
	out := Foresight{Moves: r.Moves, Held: r.Held, Blocked: r.Blocked, Paused: lim.Paused}
	for _, b := range all.boards {
		out.Nodes = addUp(out.Nodes, b.memo.foreseen(v.Nodes))
	}
	s := &all.boards[0].memo.state
	for i := range s.nodes {
		if n := &s.nodes[i]; (n.Settling || n.Silent) && n.Alive && !n.Draining && !s.isRecv[i] {
			out.Settling = append(out.Settling, n.ID)
		}
	}
	out.Bytes = out.size()
	return out, nil
}

// size is that of all moves, which is nothing for cancellations.
func (f Foresight) size() (sum cluster.Bytes) {
	for _, m := range f.Moves {
		if !m.Cancel() {
			sum += m.Bytes
		}
	}
	for _, h := range f.Held {
		if !h.Move.Cancel() {
			sum += h.Move.Bytes
		}
	}
	return sum
}

// About returns the part that is about some nodes: what would leave them, or be turned away from them, and what can't.
// Nodes stays whole.
func (f Foresight) About(ids []cluster.NodeID) Foresight {
	about := func(owner, target cluster.NodeID) bool {
		return slices.Contains(ids, owner) || slices.Contains(ids, target)
	}
	f.Moves = those(f.Moves, func(m Move) bool { return about(m.From, m.OldTarget) })
	f.Held = those(f.Held, func(h Held) bool { return about(h.Move.From, h.Move.OldTarget) })
	f.Blocked = those(f.Blocked, func(b Blocked) bool { return about(b.Owner, b.Target) })
	f.Bytes = f.size()
	return f
}

func those[T any](list []T, meant func(T) bool) (out []T) {
	for _, x := range list {
		if meant(x) {
			out = append(out, x)
		}
	}
	return out
}

// foresee plans, and lists what the limits hold back.
func foresee(v View, lim Limits) (*Stores, Result) {
	s := NewStores(v)
	for _, b := range s.boards {
		b.memo.explain = true
	}
	return s, s.Plan(lim)
}

// addUp adds what another store foresees of the nodes.
func addUp(sum, more []NodeForesight) []NodeForesight {
	index := make(map[NodeID]int, len(sum))
	for i, n := range sum {
		index[n.Node] = i
	}
	for _, m := range more {
		i, ok := index[m.Node]
		if !ok {
			sum = append(sum, m)
			continue
		}
		n := &sum[i]
		n.Before, n.After, n.In, n.Out = n.Before+m.Before, n.After+m.After, n.In+m.In, n.Out+m.Out
		n.Inbound, n.Outbound = n.Inbound+m.Inbound, n.Outbound+m.Outbound
		n.BytesBefore, n.BytesAfter = n.BytesBefore+m.BytesBefore, n.BytesAfter+m.BytesAfter
		if m.DiskAfter >= m.DiskBefore {
			n.DiskAfter += m.DiskAfter - m.DiskBefore
		} else {
			n.DiskAfter -= min(m.DiskBefore-m.DiskAfter, n.DiskAfter)
		}
	}
	return sum
}

// apply returns the view with what is asked for. Nodes that are added keep every store.
func (w WhatIf) apply(v View) (View, error) {
	nodes := v.Nodes
	out := slices.Clone(nodes)
	for _, id := range w.Drain {
		k := slices.IndexFunc(out, func(n Node) bool { return n.ID == id })
		if k < 0 {
			return v, cluster.NoNode(id)
		}
		out[k].Draining = true
		out[k].OverridePins = out[k].OverridePins || w.OverridePins
	}
	if w.Add < 0 || w.Add > MaxAdd {
		return v, cluster.Invalid("add_nodes", "must be 0 to %d, is %d", MaxAdd, w.Add)
	}
	var zones []string
	var disk cluster.Bytes
	var added []cluster.NodeID
	taken := map[cluster.NodeID]bool{}
	for _, n := range nodes {
		zones = append(zones, n.Zone)
		taken[n.ID] = true
		if n.DiskTotal > 0 && (disk == 0 || n.DiskTotal < disk) {
			disk = n.DiskTotal
		}
	}
	slices.Sort(zones)
	zones = slices.Compact(zones)
	for i, k := 0, 1; i < w.Add; k++ {
		id := cluster.NodeID("new-" + strconv.Itoa(k))
		if taken[id] {
			continue
		}
		n := Node{ID: id, Alive: true, DiskTotal: disk, DiskFree: disk, Labels: w.AddLabels}
		if len(zones) > 0 {
			n.Zone = zones[i%len(zones)]
		}
		out = append(out, n)
		added = append(added, id)
		i++
	}
	v.Nodes = out
	if len(added) > 0 && v.Keepers != nil {
		keepers := Keepers{}
		for store, ids := range v.Keepers {
			keepers[store] = slices.Sorted(slices.Values(slices.Concat(ids, added)))
		}
		v.Keepers = keepers
	}
	return v, nil
}

// foreseen sums up the desired placement by node.
func (s *state) foreseen(present []Node) []NodeForesight {
	// Who is no member owns something all the same, and is shown.
	out := make([]NodeForesight, len(s.nodes))
	known := map[cluster.NodeID]bool{}
	for _, n := range present {
		known[n.ID] = true
	}
	for i, n := range s.nodes {
		used := n.DiskTotal - min(n.DiskFree, n.DiskTotal)
		out[i] = NodeForesight{
			Node: n.ID, Added: i < s.members && !known[n.ID], Alive: n.Alive, Draining: n.Draining,
			DiskTotal: n.DiskTotal, DiskBefore: used, DiskAfter: used,
		}
	}
	for k := range s.owner {
		i := int32(k)
		owner, to, bytes := s.owner[i], s.owner[i], s.bytes[i]
		switch {
		case s.dest[i] != none:
			to = s.dest[i]
		case s.target[i] != none && !s.unsettled[i]:
			to = s.target[i]
		}
		out[owner].Before++
		out[owner].BytesBefore += bytes
		out[to].After++
		out[to].BytesAfter += bytes
		if owner == to {
			continue
		}
		from, dest := &out[owner], &out[to]
		add := bytes
		if s.dest[i] != none {
			from.Out++
			dest.In++
		} else {
			from.Outbound++
			dest.Inbound++
			add = cluster.Bytes(s.coming(i))
		}
		from.DiskAfter -= min(bytes, from.DiskAfter)
		dest.DiskAfter += add
	}
	return out
}

// Placement says why a partition is where it is.
type Placement uint8

const (
	// Settled: it is where it should be.
	Settled Placement = iota + 1
	// Moving: a move is in flight.
	Moving
	// Planned: the planner would begin a move now.
	Planned
	// HeldBack: it should move, and a limit holds it back for now.
	HeldBack
	// Stuck: it should move and can't.
	Stuck
	// Pinned: a rule or the state of its owner keeps it in place.
	Pinned
)

// Explanation says why a partition moves, or why not.
type Explanation struct {
	Placement Placement
	// Why is a sentence, without the partition's name.
	Why string
	// Move is the planned or held one; nil otherwise.
	Move *Move
	// Cause is set when Placement is Stuck.
	Cause Cause
}

// Explain says why a partition does not move, or that it does; false when the view does not have it.
func Explain(v View, lim Limits, p cluster.PartitionID) (Explanation, bool) {
	k := slices.IndexFunc(v.Partitions, func(a Partition) bool { return a.ID == p })
	if k < 0 {
		return Explanation{}, false
	}
	all, r := foresee(v, lim)
	for k := range r.Moves {
		if r.Moves[k].Partition == p {
			return Explanation{Placement: Planned, Why: r.Moves[k].Reason, Move: &r.Moves[k]}, true
		}
	}
	for k := range r.Held {
		if h := &r.Held[k]; h.Move.Partition == p {
			return Explanation{Placement: HeldBack, Why: h.Move.Reason + "; waits: " + h.Why, Move: &h.Move}, true
		}
	}
	for _, b := range r.Blocked {
		if b.Partition == p {
			return Explanation{Placement: Stuck, Why: b.Reason, Cause: b.Cause}, true
		}
	}
	s := &all.board(pool{v.Partitions[k].Store, v.Partitions[k].Require}).memo.state
	placement, why := s.whyStays(s.at(s.findTopic(p.Topic), p.Index))
	return Explanation{Placement: placement, Why: why}, true
}

// whyStays explains a partition that is not in the plan.
func (s *state) whyStays(i int32) (Placement, string) {
	o := s.owner[i]
	owner := string(s.name(o))
	switch {
	case s.target[i] != none:
		return Moving, "it is moving to " + string(s.name(s.target[i]))
	case int(o) >= s.members:
		return Pinned, "its owner " + owner + " is not a member"
	case !s.nodes[o].Alive:
		return Pinned, "its owner " + owner + " is dead, and no other node has its data"
	case s.marks[i]&held != 0:
		return Pinned, "it is held in place until an operator retries its move"
	case s.marks[i]&pinned != 0:
		return Pinned, "it is pinned to " + owner
	case s.marks[i]&balanceOff != 0:
		return Pinned, "balancing is off for its topic: only drains and manual moves relocate it"
	case s.kinds[i] == fixed:
		return Pinned, "its owner " + owner + " " + whyInactive(s.nodes[o]) + ", so its partitions stay in place"
	case s.kinds[i] == resting:
		return Settled, "it moved recently and is exempt from balancing until move_cooldown has passed"
	case s.lim.ByBytes:
		return Settled, fmt.Sprintf("no move is needed: %s holds %s and its share is about %s; "+
			"the nodes are balanced, or moving this partition would not improve the balance",
			owner, formatBytes(Bytes(s.start.load[o])), formatBytes(s.byteShare(o)))
	case s.start.cnt[o] > s.cnt[o]:
		return Settled, fmt.Sprintf("%s holds %d and its share is %d, but other partitions were chosen to move",
			owner, s.start.cnt[o], s.cnt[o])
	}
	return Settled,
		fmt.Sprintf("no move is needed: %s holds %d and its share is %d of %d partitions on %d eligible nodes",
			owner, s.start.cnt[o], s.cnt[o], s.total, len(s.recv))
}

// whyInactive explains why a live node takes no part in balancing.
func whyInactive(n Node) string {
	switch {
	case n.Maintenance:
		return "is in maintenance"
	case n.Unreachable:
		return "is unreachable or its disk is failing"
	case n.Lacking:
		return "no longer reports the partition's store"
	case n.Silent:
		return "is silent"
	}
	return "joined or returned too recently (rebalance_delay)"
}
