package planner

import (
	"fmt"
	"runtime"
	"slices"
	"syscall"
	"testing"
	"time"

	"github.com/naradctl/naradctl-plane/internal/cluster"
)

// largeView returns a view with parts partitions in topics of 1000. Every second topic is a child of the previous one.
// where returns the owner of the k-th partition.
func largeView(nodes, parts int, where func(k int) int) View {
	v := View{}
	for i := range nodes {
		v.Nodes = append(v.Nodes, Node{
			ID: cluster.NodeID(fmt.Sprintf("agent-%05d", i)), Alive: true, Zone: fmt.Sprintf("zone-%d", i%3),
			DiskTotal: 8 << 40, DiskFree: 6 << 40,
		})
	}
	v.Partitions = make([]Partition, parts)
	for k := range parts {
		p := &v.Partitions[k]
		topic := k / 1000
		p.ID = cluster.PartitionID{Topic: cluster.TopicID(topic + 1), Index: uint32(k % 1000)}
		if topic%2 == 1 {
			p.Parent = cluster.TopicID(topic)
		}
		p.Owner = v.Nodes[where(k)].ID
		p.Bytes = cluster.Bytes(k%977) << 10
		p.Epoch = 1
	}
	return v
}

// hash is a deterministic pseudo-random function of k.
func hash(k int) int {
	x := uint64(k)*0x9e3779b97f4a7c15 + 0x632be59bd9b4e019
	x ^= x >> 31
	x *= 0xbf58476d1ce4e5b9
	x ^= x >> 29
	return int(x >> 1)
}

var shapes = []struct {
	name  string
	where func(nodes int) func(k int) int
}{
	{"balanced", func(n int) func(int) int { return func(k int) int { return (k + k/1000) % n } }},
	{"join", func(n int) func(int) int { return func(k int) int { return (k + k/1000) % (n - 1) } }},
	{"half-empty", func(n int) func(int) int { return func(k int) int { return (k + k/1000) % (n / 2) } }},
	{"random", func(n int) func(int) int { return func(k int) int { return hash(k) % n } }},
}

// BenchmarkPlan computes and admits a complete plan, and checks that the number of moves is minimal.
func BenchmarkPlan(b *testing.B) {
	for _, nodes := range []int{100, 10_000} {
		for _, parts := range []int{100_000, 1_000_000} {
			for _, shape := range shapes {
				b.Run(fmt.Sprintf("%s/nodes=%d/partitions=%d", shape.name, nodes, parts), func(b *testing.B) {
					v := largeView(nodes, parts, shape.where(nodes))
					least := leastMovesOf(v)
					b.ReportAllocs()
					for b.Loop() {
						r := Plan(v, Limits{HighDiskPercent: 90})
						if len(r.Moves) != least {
							b.Fatalf("planned %d moves, the least is %d", len(r.Moves), least)
						}
					}
					b.ReportMetric(float64(least), "moves")
				})
			}
		}
	}
}

// BenchmarkBoard measures a long-lived Board, as the controller uses it. drain and join measure the time from a node
// change to the first moves, and refill measures admitting more moves after one has ended.
func BenchmarkBoard(b *testing.B) {
	lim := Limits{MaxInFlight: 8, MaxPerNode: 4, HighDiskPercent: 90}
	for _, nodes := range []int{100, 10_000} {
		for _, parts := range []int{100_000, 1_000_000} {
			v := largeView(nodes, parts, func(k int) int { return (k + k/nodes*7) % nodes })
			board := NewBoard(v)
			name := func(what string) string { return fmt.Sprintf("%s/nodes=%d/partitions=%d", what, nodes, parts) }
			n := v.Nodes[nodes/2]
			event := func(b *testing.B, change func(on bool)) {
				board.Plan(lim)
				b.ReportAllocs()
				var busy time.Duration
				runtime.LockOSThread()
				defer runtime.UnlockOSThread()
				for b.Loop() {
					start := cpuTime(b)
					change(true)
					if r := board.Plan(lim); len(r.Moves) == 0 {
						b.Fatal("no moves")
					}
					b.StopTimer()
					busy += cpuTime(b) - start
					change(false)
					if r := board.Plan(lim); len(r.Moves) != 0 {
						b.Fatal("moves without a reason")
					}
					b.StartTimer()
				}
				b.ReportMetric(float64(busy.Microseconds())/float64(b.N)/1000, "cpu-ms/op")
			}
			b.Run(name("drain"), func(b *testing.B) {
				event(b, func(on bool) {
					n.Draining = on
					board.SetNode(n)
				})
			})
			b.Run(name("join"), func(b *testing.B) {
				event(b, func(on bool) {
					nodes := slices.Clone(v.Nodes)
					if on {
						nodes = append(nodes,
							Node{ID: "b", Alive: true, Zone: "zone-1", DiskTotal: 8 << 40, DiskFree: 8 << 40})
					}
					board.SetNodes(nodes)
				})
			})
			b.Run(name("refill"), func(b *testing.B) {
				n.Draining = true
				board.SetNode(n)
				b.ReportAllocs()
				var flight []Move
				for b.Loop() {
					r := board.Plan(lim)
					for _, m := range r.Moves {
						board.Set(Partition{ID: m.Partition, Owner: m.From, Target: m.To, Epoch: m.Epoch +
							1, Parent: parentOf(m.Partition), Bytes: m.Bytes})
					}
					flight = append(flight, r.Moves...)
					if m := flight[0]; len(flight) > 1 || r.Waiting > 0 {
						board.Set(Partition{
							ID: m.Partition, Owner: m.To, Epoch: m.Epoch + 2, Parent: parentOf(m.Partition),
							Bytes: m.Bytes,
						})
						flight = flight[1:]
						continue
					}
					b.StopTimer()
					board, flight = NewBoard(v), nil
					board.SetNode(n)
					board.Plan(lim)
					b.StartTimer()
				}
				n.Draining = false
				board = NewBoard(v)
			})
		}
	}
}

// cpuTime returns the CPU time of this thread, which other load on the machine does not distort.
func cpuTime(b *testing.B) time.Duration {
	const thisThread = 1 // RUSAGE_THREAD
	var u syscall.Rusage
	if err := syscall.Getrusage(thisThread, &u); err != nil {
		b.Fatal(err)
	}
	return time.Duration(u.Utime.Nano() + u.Stime.Nano())
}

// parentOf returns the parent of p's topic in a largeView.
func parentOf(p cluster.PartitionID) cluster.TopicID {
	if p.Topic%2 == 0 {
		return p.Topic - 1
	}
	return 0
}

func leastMovesOf(v View) int {
	byID := make(map[cluster.NodeID]int)
	counts := make([]int, len(v.Nodes))
	for i, n := range v.Nodes {
		byID[n.ID] = i
	}
	for i := range v.Partitions {
		counts[byID[v.Partitions[i].Owner]]++
	}
	floor, ceils, moves := len(v.Partitions)/len(v.Nodes), len(v.Partitions)%len(v.Nodes), 0
	for _, c := range counts {
		if c > floor {
			moves += c - floor
			if ceils > 0 {
				ceils--
				moves--
			}
		}
	}
	return moves
}

// BenchmarkPlanByBytes is like BenchmarkPlan, but balances by bytes.
func BenchmarkPlanByBytes(b *testing.B) {
	for _, nodes := range []int{100, 10_000} {
		for _, shape := range shapes {
			b.Run(fmt.Sprintf("%s/nodes=%d/partitions=1000000", shape.name, nodes), func(b *testing.B) {
				v := largeView(nodes, 1_000_000, shape.where(nodes))
				b.ReportAllocs()
				moves := 0
				for b.Loop() {
					moves = len(Plan(v, Limits{HighDiskPercent: 90, ByBytes: true}).Moves)
				}
				b.ReportMetric(float64(moves), "moves")
			})
		}
	}
}
