package report

import (
	"math"
	"strings"
	"testing"
	"time"

	"github.com/naradctl/naradctl-plane/controller/internal/liveness"
	"github.com/naradctl/naradctl-plane/controller/internal/snapshot"
	"github.com/naradctl/naradctl-plane/internal/cluster"
	"github.com/naradctl/naradctl-plane/planner"
)

const mib = 1 << 20

// The slowest destination determines the estimate, at its best known rate.
func TestEstimates(t *testing.T) {
	now := time.Unix(1000, 0)
	ended := func(to cluster.NodeID, bytes cluster.Bytes, from, until int) cluster.MoveRecord {
		return cluster.MoveRecord{Destination: to, EndedAt: now.Add(time.Duration(until) * time.Second),
			Stats: cluster.MoveStats{Bytes: bytes, Duration: time.Duration(until-from) * time.Second}}
	}
	load := newWorkload()
	load.add("a", "b", 300*mib)
	load.add("a", "c", 100*mib)
	load.inFlight = 2
	spread := newWorkload()
	spread.spread, spread.receivers, spread.waiting = nodeWork{400 * mib, 4}, []cluster.NodeID{"b", "c"}, 4
	// Concurrent moves to one destination add up: 40 MiB in 4 s.
	history := []cluster.MoveRecord{ended("b", 20*mib, -10, -6), ended("b", 20*mib, -10, -6)}
	copying := map[cluster.NodeID]liveness.Session{
		"b": {Rate: 30 * mib, RateAt: now}, "c": {Rate: 5 * mib, RateAt: now.Add(-time.Minute)},
		"finished": {Rate: 90 * mib, RateAt: now},
	}
	for name, tc := range map[string]struct {
		load     workload
		ended    []cluster.MoveRecord
		sessions map[cluster.NodeID]liveness.Session
		rate     cluster.Bytes
		known    bool
		eta      time.Duration
		basis    string
	}{
		"nothing to go by":     {load, nil, nil, 0, false, 0, "no copy rate has been measured"},
		"nothing to do":        {newWorkload(), nil, nil, 0, true, 0, "nothing is left"},
		"the setting":          {load, nil, nil, 10 * mib, true, 30 * time.Second, "copy_rate_per_node=10 MiB"},
		"the past":             {load, history, nil, 0, true, 30 * time.Second, "2 recent moves, 10 MiB/s"},
		"the past, but slowed": {load, history, nil, 5 * mib, true, 60 * time.Second, "copy_rate_per_node=5.0 MiB"},
		// c is idle, so b's rate is used for it.
		"the present": {load, history, copying, 0, true, 10 * time.Second, "1 destination, 30 MiB/s per node"},
		"spread":      {spread, history, nil, 0, true, 20 * time.Second, "recent moves"},
		"only small ones": {spread, []cluster.MoveRecord{ended("b", 10, -4, -2)}, nil, 100 * mib, true,
			3 * time.Second, "2s overhead per move"},
		"nothing but moves": {func() workload { l := newWorkload(); l.add("a", "b", 0); return l }(), nil, nil, 0,
			true, 25 * time.Millisecond, "100ms overhead per move"},
		"the limit bounds b": {load, nil, copying, 10 * mib, true, 30 * time.Second, "current rate"},
		// Two destinations, but one move at a time.
		"one at a time": {load, nil, nil, 10 * mib, true, 40 * time.Second, "copy_rate_per_node"},
	} {
		t.Run(name, func(t *testing.T) {
			set := cluster.DefaultSettings()
			set.CopyRatePerNode = tc.rate
			if name == "one at a time" {
				set.MaxInFlightMoves = 1
			}
			e := estimate(&snapshot.Cluster{
				State: snapshot.State{Settings: set, RecentMoves: tc.ended},
				Live:  liveness.Snapshot{Now: now, Sessions: tc.sessions},
			}, tc.load)
			// Allow for the overhead per move.
			if (e.Eta != nil) != tc.known || !strings.Contains(e.Basis, tc.basis) ||
				math.Abs((e.Eta.AsDuration()-tc.eta).Seconds()) > 0.1 {
				t.Errorf("got %+v, want %t, %s, %q", e, tc.known, tc.eta, tc.basis)
			}
		})
	}
}

func TestEstimateSaysWhatItOmits(t *testing.T) {
	for want, change := range map[string]func(*snapshot.Cluster){
		"":                        func(*snapshot.Cluster) {},
		"unknown: rebalancing is": func(c *snapshot.Cluster) { c.Settings.RebalancePaused = true },
		"needs a manual cutover":  func(c *snapshot.Cluster) { c.Assignments[0].ManualCutover = true },
		"some sizes are unknown":  func(c *snapshot.Cluster) { delete(c.Live.Sizes, c.Assignments[0].Partition) },
		"1 move is stalled, or":   func(c *snapshot.Cluster) { c.Plan.Blocked = []planner.Blocked{{}} },
		"unknown: 2 moves are":    func(c *snapshot.Cluster) { c.Nodes[0].Status = cluster.NodeDead },
		"unknown: 2 moves":        func(c *snapshot.Cluster) { c.Nodes[1].Status = cluster.NodeDead },
	} {
		c := &snapshot.Cluster{State: snapshot.State{
			Settings: cluster.DefaultSettings(),
			Nodes: []cluster.Node{
				{ID: "a", Status: cluster.NodeAlive, Draining: true}, {ID: "b", Status: cluster.NodeAlive},
			},
			Assignments: []cluster.Assignment{{Owner: "a"}, {Owner: "a", Partition: cluster.PartitionID{Index: 1}}},
		}}
		c.Settings.CopyRatePerNode = mib
		c.Live.Sizes = map[cluster.PartitionID]cluster.Bytes{{}: mib, {Index: 1}: mib}
		change(c)
		e := estimate(c, currentWorkload(c, func(id cluster.NodeID) bool { return id == "a" }))
		unknown := strings.HasPrefix(want, "unknown")
		if !strings.Contains(e.Basis, want) || (e.Eta == nil) != unknown || e.EtaAtLeast != (want != "" && !unknown) {
			t.Errorf("want %q in %v", want, e)
		}
	}
}
