package planner

import (
	"github.com/naradctl/naradctl-plane/internal/cluster"
)

// DrainPlan is the result of a dry run of a drain.
type DrainPlan struct {
	// Moves lists, in order, all moves off the nodes and all retargets and cancellations of moves onto them. It ignores
	// concurrency limits.
	Moves []Move
	// Blocked lists the partitions that cannot leave. The drain can finish only if it is empty.
	Blocked []Blocked
	// Destinations summarizes Moves per destination, sorted by node ID.
	Destinations []Destination
	// Bytes is the size of all Moves.
	Bytes cluster.Bytes
}

// Destination sums up the moves to one node in a DrainPlan.
type Destination struct {
	Node  cluster.NodeID
	Moves int
	Bytes cluster.Bytes
	// Unlimited is set if the node's disk size is unknown. Otherwise Room is the space available before the drain,
	// after subtracting moves in flight.
	Unlimited bool
	Room      cluster.Bytes
}

// Drain plans as if the given nodes were draining, ignoring concurrency limits, Paused and HoldRebalancing. It returns
// the part of the [Foresee] result that concerns those nodes. An unknown node yields an *Error with ReasonNotFound.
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
		if d.Unlimited = s.free[n] == unlimited; !d.Unlimited {
			d.Room = cluster.Bytes(max(s.free[n], 0))
		}
		out.Destinations = append(out.Destinations, d)
	}
	return out, nil
}

// Drain calls the function [Drain] on the board's view.
func (b *Board) Drain(lim Limits, ids []cluster.NodeID) (DrainPlan, error) {
	return Drain(b.View(), lim, ids)
}
