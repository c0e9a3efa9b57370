package controller

import (
	"time"

	"github.com/naradctl/naradctl-plane/fsm"
	"github.com/naradctl/naradctl-plane/internal/cluster"
	"github.com/naradctl/naradctl-plane/internal/controller/snapshot"
	"github.com/naradctl/naradctl-plane/planner"
)

func (c *Controller) revision() uint64 { return uint64(fsm.Get(c.machine, fsm.Reader.Revision)) }

// node returns one node's record.
func (c *Controller) node(id cluster.NodeID) (n cluster.Node, ok bool) {
	c.machine.Read(func(r fsm.Reader) { n, ok = r.Node(id) })
	return n, ok
}

func (c *Controller) readSummary() snapshot.State   { return fsm.Get(c.machine, snapshot.Summary) }
func (c *Controller) readUnsettled() snapshot.State { return fsm.Get(c.machine, snapshot.Unsettled) }
func (c *Controller) readFull() snapshot.State      { return fsm.Get(c.machine, snapshot.Full) }

// snapshot combines a copy of the replicated state with the leader's in-memory state.
func (c *Controller) snapshot(state snapshot.State) *snapshot.Cluster {
	return &snapshot.Cluster{
		State:     state,
		Self:      c.cfg.Name,
		Consensus: c.backend.Status(),
		Live:      c.live.Snapshot(state.Nodes, state.Assignments, c.now()),
		Plan:      c.plans.result(),
		Window:    windowAt(state.Settings, c.now()),
	}
}

// view builds the planner's input for a simulation. With placing, nodes that have just joined are eligible too,
// because placing a new partition moves no data.
func (c *Controller) view(w snapshot.State, now time.Time, placing bool) planner.View {
	c.live.Sync(w.Nodes, now)
	stores := storesOf(w.Nodes)
	v := planner.View{
		Keepers:    stores.keepers(),
		Nodes:      c.plannerNodes(w, now),
		Partitions: make([]planner.Partition, 0, len(w.Assignments)),
	}
	if placing {
		for i := range v.Nodes {
			v.Nodes[i].Settling = false
		}
	}
	for _, a := range w.Assignments {
		p := c.plannerPartition(a, w.Topics[a.Partition.Topic], stores, w.Settings.MoveCooldown, now)
		v.Partitions = append(v.Partitions, p)
	}
	return v
}

// plannerNodes converts the nodes to the planner's input.
func (c *Controller) plannerNodes(w snapshot.State, now time.Time) []planner.Node {
	live := c.live.Snapshot(w.Nodes, nil, now)
	out := make([]planner.Node, 0, len(w.Nodes))
	for _, n := range w.Nodes {
		s := live.Sessions[n.ID]
		p := planner.Node{
			ID: n.ID, Alive: n.Status == cluster.NodeAlive, Draining: n.Draining, Maintenance: n.Maintenance,
			Zone: n.Zone, Weight: int(n.Weight), Labels: n.EffectiveLabels(), OverridePins: n.DrainOverridesPins,
			DiskTotal: cluster.Bytes(s.Report.GetDiskTotalBytes()), DiskFree: s.DiskFree(),
		}
		if p.Alive {
			p.Silent = live.Silent(n.ID)
			p.Settling = now.Before(s.SettledAt(n, w.Settings.RebalanceDelay))
			p.Unreachable = live.Unreachable(n) || s.DiskFailing()
		}
		out = append(out, p)
	}
	return out
}

// plannerPartition converts a partition to the planner's input.
func (c *Controller) plannerPartition(
	a cluster.Assignment, t cluster.Topic, stores storeTable, cooldown time.Duration, now time.Time,
) planner.Partition {
	load := c.live.Load(a)
	p := planner.Partition{
		ID: a.Partition, Owner: a.Owner, Target: a.Target, Epoch: a.Epoch,
		Parent: t.Parent, Store: stores.kind(t.Store, a.Owner),
		Follows: t.Follows, Require: t.Require, BalanceOff: t.BalanceOff, Pinned: a.Pinned, Held: a.Failed(),
		Bytes: max(load.Bytes, load.Total), Staged: load.Staged, Stuck: load.Stuck,
		// A time in the future comes from a leader with a wrong clock and is ignored.
		Cooling: coolUntil(a, cooldown).After(now) && !a.MovedAt.After(now),
	}
	if a.Unconfirmed {
		p.Owner = "" // it must not move until its owner is confirmed after a restore
	}
	// An unanswered proposal counts as applied, so that it is not planned twice.
	if m := c.plans.proposal(a.Partition); m != nil && m.Epoch == a.Epoch {
		p.Target, p.Stuck, p.Staged = m.To, false, 0
	}
	return p
}

// coolUntil returns the end of a partition's cooldown, before which rebalancing does not move it. It is zero if no
// cooldown applies.
func coolUntil(a cluster.Assignment, cooldown time.Duration) time.Time {
	if a.MovedAt.IsZero() || cooldown <= 0 {
		return time.Time{}
	}
	return a.MovedAt.Add(cooldown)
}
