package main

import (
	"context"
	"flag"
	"fmt"
	"math"
	"math/rand/v2"
	"os"
	"runtime"
	"slices"
	"text/tabwriter"
	"time"

	"golang.org/x/sys/unix"

	"github.com/naradctl/naradctl-plane/internal/cluster"
	"github.com/naradctl/naradctl-plane/planner"
	"github.com/naradctl/naradctl-plane/test/rig/harness"
	"github.com/naradctl/naradctl-plane/test/rig/must"
)

// plans measures the planner's CPU time on a synthetic cluster.
func plans(ctx context.Context, e *env, _ *harness.Cluster) {
	for _, nodes := range []int{100, 10_000} {
		e.incremental(nodes)
		for _, s := range planShapes {
			must.Do(ctx.Err())
			e.whole(s, nodes)
		}
	}
}

// incremental reports the first targets after one node changed, and a new leader's first plan.
func (e *env) incremental(nodes int) {
	f := must.Get(measurePlanner(nodes, e.assignments, 1))
	of := fmt.Sprintf("%d assignments on %d nodes", e.assignments, nodes)
	note := fmt.Sprintf("the view takes %.0f MB", f.BytesEach*float64(f.Partitions)/1e6)
	e.add(row("plan of a new leader, "+of, milli(f.Build), "ms", valueAtMost(1000), note))
	note = fmt.Sprintf("to the next target when a move ended: %.2f", milli(f.Refill))
	e.add(row("first targets of a drain, "+of, milli(f.Drain), "ms", valueAtMost(50), note))
	e.add(row("first targets when a node joins, "+of, milli(f.Join), "ms", valueAtMost(50), ""))
}

// whole reports the time, the scaling and the number of moves of a full plan.
func (e *env) whole(s planShape, nodes int) {
	small := must.Get(measureWhole(s, nodes, e.assignments/10))
	w := must.Get(measureWhole(s, nodes, e.assignments))
	name := fmt.Sprintf("whole plan, %s, %d assignments on %d nodes", s.Name, e.assignments, nodes)
	note := fmt.Sprintf("allocates %.0f MB in %d pieces", float64(w.Bytes)/1e6, w.Allocations)
	e.add(row(name, milli(w.Time), "ms", valueAtMost(1000), note))
	e.add(compared(name+", growth", milli(w.Time), milli(small.Time), "ms", ratioAtMost(12),
		"against a tenth of the assignments"))
	e.add(compared(name+", moves", float64(w.Moves), float64(w.Least), "moves", ratioAtMost(1),
		"against the fewest that balance"))
}

// planResults holds the results for one cluster size.
type planResults struct {
	Nodes, Partitions int
	// BytesEach is the memory per partition of the cached view and its plan.
	BytesEach float64
	// Build is the time to build the view from the assignments, as a new leader does.
	Build time.Duration
	// Drain and Join are from the event to the first targets: one node begins to drain, one joins.
	Drain, Join time.Duration
	// Refill is from the end of one move to the next target.
	Refill time.Duration
	// Leave is the time of a full plan when 5 % of the nodes drain. Moves counts its moves, and Least is the minimum
	// possible.
	Leave        time.Duration
	Moves, Least int
	// Left counts the moves that a new plan contains after that plan was carried out.
	Left int
}

// limits are those of the default settings.
var limits = planner.LimitsOf(cluster.DefaultSettings())

const runs = 3

// measurePlanner measures the incremental planner on a balanced synthetic cluster in which half of the topics have a
// parent. parts should be a multiple of nodes. Times are the calling thread's CPU time, the minimum of a few runs, so
// other load matters little. Memory is measured on the whole heap, so nothing may run concurrently.
func measurePlanner(nodes, parts, pools int) (planResults, error) {
	runtime.LockOSThread()
	defer runtime.UnlockOSThread()
	f := planResults{Nodes: nodes, Partitions: parts}
	v := planner.View{Nodes: model(nodes)}
	before := heap()
	b := newPooled(v.Nodes, pools)
	f.Build = threadCPU(func() {
		for k := range parts {
			b.Set(b.partition(v, k))
		}
		b.Plan(limits)
	})
	f.BytesEach = float64(heap()-before) / float64(parts)

	leaver := v.Nodes[nodes/2]
	joined := append(slices.Clone(v.Nodes), planner.Node{
		ID: "b", Alive: true, Zone: "zone-1", Labels: leaver.Labels, DiskTotal: 8 << 40, DiskFree: 8 << 40,
	})
	for run := range runs {
		leaver.Draining = true
		var r planner.Result
		f.Drain = least(run, f.Drain, threadCPU(func() {
			b.SetNode(leaver)
			r = b.Plan(limits)
		}))
		if len(r.Moves) != int(limits.MaxPerNode) {
			return f, fmt.Errorf("a drain begins with %d moves", len(r.Moves))
		}
		one, moved := refill(b, r.Moves)
		f.Refill = least(run, f.Refill, one)
		for _, m := range moved { // undo the moves
			b.Set(owned(m, m.From))
		}
		leaver.Draining = false
		b.SetNode(leaver)
		b.Plan(limits)
		f.Join = least(run, f.Join, threadCPU(func() {
			b.SetNodes(joined, nil)
			r = b.Plan(limits)
		}))
		if len(r.Moves) == 0 {
			return f, fmt.Errorf("a node that joins gets nothing")
		}
		b.SetNodes(v.Nodes, nil)
		b.Plan(limits)
	}
	f.leave(b, v)
	return f, nil
}

// pooled is the planner of a model whose nodes and topics are divided evenly into pools by labels and constraints.
type pooled struct {
	*planner.Stores
	require []planner.Constraints // by pool
}

// newPooled labels consecutive runs of nodes. A single pool has no labels or constraints.
func newPooled(nodes []planner.Node, pools int) *pooled {
	p := &pooled{require: make([]planner.Constraints, pools)}
	for i := 0; pools > 1 && i < len(nodes); i++ {
		pool := i * pools / len(nodes)
		nodes[i].Labels = planner.Labels(fmt.Sprint("pool=", pool))
		p.require[pool] = planner.Constraints(nodes[i].Labels)
	}
	p.Stores = planner.NewStores(planner.View{Nodes: nodes})
	return p
}

// Set adds a partition with the constraint of its topic. Pairs of parent and child take turns among the pools.
func (p *pooled) Set(part planner.Partition) {
	part.Require = p.require[int(part.ID.Topic-1)/2%len(p.require)]
	p.Stores.Set(part)
}

// partition returns partition k, with an owner that keeps its pool balanced.
func (p *pooled) partition(v planner.View, k int) planner.Partition {
	const pair = 2 * topicSize
	pools := len(p.require)
	pool, size := k/pair%pools, len(v.Nodes)/pools
	rank := k/pair/pools*pair + k%pair
	part := partition(v, k)
	part.Owner = v.Nodes[pool*size+(rank+rank/size*7)%size].ID
	return part
}

// leave drains one node of twenty and carries the whole plan out.
func (f *planResults) leave(b *pooled, v planner.View) {
	gone := 0
	for i := range v.Nodes {
		if i%20 == 0 {
			v.Nodes[i].Draining = true
			gone++
		}
	}
	f.Least = gone * (f.Partitions / f.Nodes)
	var r planner.Result
	f.Leave = threadCPU(func() {
		b.SetNodes(v.Nodes, nil)
		r = b.Plan(planner.Limits{HighDiskPercent: limits.HighDiskPercent})
	})
	f.Moves = len(r.Moves)
	for _, m := range r.Moves {
		b.Set(owned(m, m.To))
	}
	r = b.Plan(planner.Limits{HighDiskPercent: limits.HighDiskPercent})
	f.Left = len(r.Moves) + r.Waiting + len(r.Blocked)
}

// refill starts moves and completes them one at a time. It returns the cost of planning each replacement.
func refill(b *pooled, moves []planner.Move) (time.Duration, []planner.Move) {
	const times = 50
	start := func(m planner.Move) {
		p := owned(m, m.From)
		p.Target = m.To
		b.Set(p)
	}
	for _, m := range moves {
		start(m)
	}
	d := threadCPU(func() {
		for i := range times {
			b.Set(owned(moves[i], moves[i].To))
			r := b.Plan(limits)
			if len(r.Moves) != 1 {
				panic(fmt.Sprintf("invariant: one slot is free and %d moves are planned", len(r.Moves)))
			}
			start(r.Moves[0])
			moves = append(moves, r.Moves[0])
		}
	})
	return d / times, moves
}

// owned returns m's partition with the given owner and no target.
func owned(m planner.Move, at cluster.NodeID) planner.Partition {
	return planner.Partition{
		ID: m.Partition, Owner: at, Epoch: m.Epoch, Parent: parent(m.Partition.Topic), Bytes: m.Bytes,
	}
}

const topicSize = 1000

func parent(t cluster.TopicID) cluster.TopicID {
	if t%2 == 0 {
		return t - 1
	}
	return 0
}

// partition returns the k-th partition of a synthetic cluster whose topics have topicSize partitions each. Owners are
// assigned round-robin, and each pass over the nodes starts at a different one.
func partition(v planner.View, k int) planner.Partition {
	n := len(v.Nodes)
	id := cluster.PartitionID{Topic: cluster.TopicID(k/topicSize + 1), Index: uint32(k % topicSize)}
	return planner.Partition{
		ID: id, Owner: v.Nodes[(k+k/n*7)%n].ID, Epoch: 1, Parent: parent(id.Topic), Bytes: cluster.Bytes(k%977) << 10,
	}
}

func model(nodes int) []planner.Node {
	out := make([]planner.Node, nodes, nodes+1)
	for i := range out {
		out[i] = planner.Node{
			ID: cluster.NodeID(fmt.Sprintf("agent-%05d", i)), Alive: true, Zone: fmt.Sprintf("zone-%d", i%3),
			DiskTotal: 8 << 40, DiskFree: 6 << 40,
		}
	}
	return out
}

// threadCPU returns the CPU time of fn on this thread.
func threadCPU(fn func()) time.Duration {
	start := threadTime()
	fn()
	return threadTime() - start
}

func threadTime() time.Duration {
	var ts unix.Timespec
	if err := unix.ClockGettime(unix.CLOCK_THREAD_CPUTIME_ID, &ts); err != nil {
		panic(fmt.Sprintf("invariant: the clock of this thread: %v", err))
	}
	return time.Duration(ts.Nano())
}

func least(run int, a, b time.Duration) time.Duration {
	if run == 0 {
		a = math.MaxInt64
	}
	return min(a, b)
}

func heap() uint64 {
	runtime.GC()
	var m runtime.MemStats
	runtime.ReadMemStats(&m)
	return m.HeapAlloc
}

// planShape is the initial placement for a full plan.
type planShape struct {
	Name string
	// where returns a function from partition k to its node, out of n.
	where func(n int) func(k int) int
}

// planShapes are deterministic, including the random one.
var planShapes = []planShape{
	{"one node joins", func(n int) func(int) int { return func(k int) int { return k % (n - 1) } }},
	{"half the nodes empty", func(n int) func(int) int { return func(k int) int { return k % (n / 2) } }},
	{"random placement", func(n int) func(int) int {
		r := rand.New(rand.NewPCG(1, 2))
		return func(int) int { return r.IntN(n) }
	}},
}

// wholePlan holds the cost of a full plan without a cached view.
type wholePlan struct {
	Time time.Duration
	// Bytes and Allocations are what one plan allocates.
	Bytes, Allocations uint64
	Moves, Least       int
}

// measureWhole plans a placement of parts partitions on nodes nodes.
func measureWhole(shape planShape, nodes, parts int) (wholePlan, error) {
	runtime.LockOSThread()
	defer runtime.UnlockOSThread()
	v := planner.View{Nodes: model(nodes), Partitions: make([]planner.Partition, parts)}
	counts := make([]int, nodes)
	at := shape.where(nodes)
	for k := range v.Partitions {
		n := at(k)
		v.Partitions[k] = partition(v, k)
		v.Partitions[k].Owner = v.Nodes[n].ID
		counts[n]++
	}
	w := wholePlan{Least: leastMoves(counts, parts)}
	for run := range runs {
		var r planner.Result
		var before, after runtime.MemStats
		runtime.GC()
		runtime.ReadMemStats(&before)
		w.Time = least(run, w.Time,
			threadCPU(func() { r = planner.Plan(v, planner.Limits{HighDiskPercent: limits.HighDiskPercent}) }))
		runtime.ReadMemStats(&after)
		w.Bytes, w.Allocations = after.TotalAlloc-before.TotalAlloc, after.Mallocs-before.Mallocs
		w.Moves = len(r.Moves)
	}
	if w.Moves < w.Least {
		return w, fmt.Errorf("%s: %d moves can't balance what needs %d", shape.Name, w.Moves, w.Least)
	}
	return w, nil
}

// leastMoves is the fewest moves after which no two nodes differ by more than one partition.
func leastMoves(counts []int, parts int) int {
	floor, ceils, moves := parts/len(counts), parts%len(counts), 0
	for _, c := range counts {
		if c <= floor {
			continue
		}
		moves += c - floor
		if ceils > 0 {
			ceils--
			moves--
		}
	}
	return moves
}

// scale prints planning costs for synthetic clusters of up to 10,000 nodes and 10 million partitions.
func scale(args []string) error {
	f := flag.NewFlagSet("scale", flag.ExitOnError)
	most := f.Int("most", 10_000_000, "the largest number of partitions")
	if err := f.Parse(args); err != nil {
		return err
	}
	w := tabwriter.NewWriter(os.Stdout, 0, 0, 2, ' ', tabwriter.AlignRight)
	fmt.Fprintln(w,
		"partitions\tnodes\tpools\tview\tof it each\tnew leader\tdrain\tjoin\trefill\t5 % leave\tmoves\t÷ "+
			"least\tleft\t")
	for _, size := range []struct{ nodes, parts, pools int }{
		{100, 100_000, 1}, {100, 1_000_000, 1}, {100, 1_000_000, 10}, {1000, 1_000_000, 1}, {1000, 1_000_000, 10},
		{10_000, 1_000_000, 1}, {10_000, 1_000_000, 10}, {10_000, 10_000_000, 1},
	} {
		if size.parts > *most {
			continue
		}
		fmt.Fprintf(os.Stderr, "measuring %d partitions on %d nodes\n", size.parts, size.nodes)
		f, err := measurePlanner(size.nodes, size.parts, size.pools)
		if err != nil {
			return err
		}
		fmt.Fprintf(w, "%d\t%d\t%d\t%.0f MB\t%.0f B\t%s\t%s\t%s\t%s\t%s\t%d\t%.3f\t%d\t\n",
			f.Partitions, f.Nodes, size.pools,
			f.BytesEach*float64(f.Partitions)/1e6, f.BytesEach, ms(f.Build), ms(f.Drain), ms(f.Join), ms(f.Refill),
			ms(f.Leave), f.Moves, float64(f.Moves)/float64(f.Least), f.Left)
	}
	return w.Flush()
}

func ms(d time.Duration) string { return fmt.Sprintf("%.2f ms", float64(d.Microseconds())/1000) }
