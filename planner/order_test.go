package planner

import (
	"fmt"
	"math"
	"math/rand/v2"
	"slices"
	"testing"
)

// fleetJob is a rebalance or a drain of hosts that own perHost partitions each.
type fleetJob struct{ hosts, joining, leaving, perHost int }

// view returns the start of the job. With skew, one partition in eight is nine times as large as the others.
func (j fleetJob) view(seed uint64, skew bool) (v View) {
	random := rand.New(rand.NewPCG(seed, 0))
	for n := range j.hosts + j.joining {
		v.Nodes = append(v.Nodes, Node{ID: NodeID(fmt.Sprintf("n%03d", n)), Alive: true, Draining: n < j.leaving})
	}
	for k, place := range random.Perm(j.hosts * j.perHost) {
		p := Partition{ID: PartitionID{Topic: 1, Index: uint32(k)}, Owner: v.Nodes[place%j.hosts].ID}
		p.Bytes = Bytes(95+random.IntN(10)) << 20
		if skew && place < j.hosts*j.perHost/8 {
			p.ID.Topic, p.Bytes = 2, 9*p.Bytes
		}
		v.Partitions = append(v.Partitions, p)
	}
	return v
}

// flow is a move in the model of links. Each direction of a host's link carries one byte per unit of time.
type flow struct {
	Move
	links      [2]NodeID
	left, rate float64
}

// shareLinks gives the flows their max-min fair rates, as TCP roughly does.
func shareLinks(flows []*flow) {
	used := map[NodeID]float64{}
	for open := slices.Clone(flows); len(open) > 0; {
		users := map[NodeID]float64{}
		for _, f := range open {
			users[f.links[0]]++
			users[f.links[1]]++
		}
		lowest := 1.0
		for _, f := range open {
			out, in := f.links[0], f.links[1]
			f.rate = min((1-used[out])/users[out], (1-used[in])/users[in])
			lowest = min(lowest, f.rate)
		}
		open = slices.DeleteFunc(open, func(f *flow) bool {
			if f.rate > lowest {
				return false
			}
			used[f.links[0]] += f.rate
			used[f.links[1]] += f.rate
			return true
		})
	}
}

// runOnLinks executes the plan for v. No order can beat bound: the time of the busiest link, or of all bytes on
// MaxInFlight separate links.
func runOnLinks(v View, lim Limits) (took, bound float64, moves int) {
	stores, carried := NewStores(v), map[NodeID]float64{}
	var flows []*flow
	var total float64
	for {
		for _, m := range stores.Plan(lim).Moves {
			f := &flow{Move: m, links: [2]NodeID{"from " + m.From, "to " + m.To}, left: float64(m.Bytes)}
			flows, total, moves = append(flows, f), total+f.left, moves+1
			for _, link := range f.links {
				carried[link] += f.left
				bound = max(bound, carried[link])
			}
		}
		if len(flows) == 0 {
			return took, max(bound, total/float64(lim.MaxInFlight)), moves
		}
		shareLinks(flows)
		step := math.Inf(1)
		for _, f := range flows {
			step = min(step, f.left/f.rate)
		}
		took += step
		for _, f := range flows {
			p := Partition{ID: f.Partition, Owner: f.To, Bytes: f.Bytes}
			if f.left -= step * f.rate; f.left >= 1 {
				p.Owner, p.Target, p.Staged = f.From, f.To, f.Bytes-Bytes(f.left)
			}
			stores.Set(p)
		}
		flows = slices.DeleteFunc(flows, func(f *flow) bool { return f.left < 1 })
	}
}

func TestAdmissionKeepsTheLinksBusy(t *testing.T) {
	check := func(job fleetJob, slots int, skew bool) {
		var worst float64
		for seed := range uint64(5) {
			v := job.view(seed, skew)
			took, bound, moves := runOnLinks(v, Limits{MaxInFlight: slots, MaxPerNode: 4})
			if want := len(Plan(v, Limits{}).Moves); moves != want {
				t.Errorf("%+v, seed %d: %d moves, want %d", job, seed, moves, want)
			}
			worst = max(worst, took/bound)
		}
		t.Logf("%+v, %d slots, skew %t: %.2f times the bound", job, slots, skew, worst)
		if worst > 1.15 {
			t.Error("want at most 1.15")
		}
	}
	for _, skew := range []bool{false, true} {
		for _, slots := range []int{8, 1000} {
			check(fleetJob{hosts: 32, leaving: 1, perHost: 8}, slots, skew)
			check(fleetJob{hosts: 32, leaving: 16, perHost: 8}, slots, skew)
			check(fleetJob{hosts: 32, joining: 32, perHost: 8}, slots, skew)
			check(fleetJob{hosts: 64, joining: 64, perHost: 8}, slots, skew)
		}
		check(fleetJob{hosts: 32, leaving: 16, perHost: lookahead / 8}, 8, skew) // twice the lookahead
	}
}

func TestQueuesCountTheWaitingMoves(t *testing.T) {
	v := View{Nodes: []Node{{ID: "a", Alive: true, Draining: true}, {ID: "b", Alive: true}, {ID: "dead"}}}
	for k := range uint32(3) {
		v.Partitions = append(v.Partitions, Partition{ID: PartitionID{Topic: 1, Index: k}, Owner: "a", Bytes: 10})
	}
	want := []Queue{{Node: "a", Out: 2, BytesOut: 20}, {Node: "b", In: 2, BytesIn: 20}}
	stores := NewStores(v)
	for range 2 {
		if got := stores.Plan(Limits{MaxInFlight: 1}).Queues; !slices.Equal(got, want) {
			t.Errorf("got %+v, want %+v", got, want)
		}
	}
}
