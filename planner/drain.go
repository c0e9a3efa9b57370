package planner

import (
	"github.com/naradctl/naradctl-plane/internal/cluster"
)

// DrainPlan says what draining some nodes would do.
type DrainPlan struct {
	// Moves are all moves that would leave the nodes, or be turned away from them, in order and not
	// bounded by limits on concurrency.
	Moves []Move
	// Blocked is what could not leave, and why. The drain can finish when it is empty.
	Blocked []Blocked
	// Destinations sums up Moves by destination, by node id.
	Destinations []Destination
	// Bytes is the size of all Moves.
	Bytes cluster.Bytes
}

// Destination is what one node would receive.
type Destination struct {
	Node  cluster.NodeID
	Moves int
	Bytes cluster.Bytes
	// Unlimited says that the node's disk size is unknown. Otherwise Room is what it may receive before
	// the drain, moves in flight already counted.
	Unlimited bool
	Room      cluster.Bytes
}

// Drain plans as if the nodes ids were draining, without limits on concurrency, without pause and hold. [Foresee] does
// it; this picks what is about those nodes. The error is nil or a *cluster.Error with ReasonNotFound for an unknown
// node.
func Drain(v View, lim Limits, ids []cluster.NodeID) (DrainPlan, error) {
	lim.MaxInFlight, lim.MaxPerNode, lim.Paused, lim.HoldRebalancing = 0, 0, false, false
	f, err := Foresee(v, lim, WhatIf{Drain: ids})
	if err != nil {
		return DrainPlan{}, err
	}
	f = f.About(ids)
	out := DrainPlan{Moves: f.Moves, Blocked: f.Blocked, Bytes: f.Bytes}
	receives := map[cluster.NodeID]Destination{}
	for _, m := range f.Moves {
		if !m.Cancel() {
			d := receives[m.To]
			receives[m.To] = Destination{Node: m.To, Moves: d.Moves + 1, Bytes: d.Bytes + m.Bytes}
		}
	}
	s := newState(&NewBoard(v).facts, lim)
	for n := range s.nodes {
		d, ok := receives[s.nodes[n].ID]
		if !ok {
			continue
		}
		if d.Unlimited = s.room[n] == unlimited; !d.Unlimited {
			d.Room = cluster.Bytes(max(s.room[n], 0))
		}
		out.Destinations = append(out.Destinations, d)
	}
	return out, nil
}

// Drain is the function of this name for what the board knows.
func (b *Board) Drain(lim Limits, ids []cluster.NodeID) (DrainPlan, error) {
	return Drain(b.View(), lim, ids)
}
