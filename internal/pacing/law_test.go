package pacing

import (
	"math"
	"math/rand/v2"
	"slices"
	"testing"
	"time"
)

const mib = 1 << 20

// disk is a model of a node: background work delays clients like the load of a queue does.
type disk struct {
	law   Law
	state state
	rng   *rand.Rand
	// latency is the mean without background work. capacity is the work that saturates the disk, and link is the most
	// that the network delivers, both in bytes per second.
	latency        time.Duration
	capacity, link float64
	// requests is the number of latencies per window.
	requests int
}

func newDisk(law Law, seed uint64, latency time.Duration, capacity float64) *disk {
	d := &disk{
		law: law, state: law.start(), rng: rand.New(rand.NewPCG(seed, 0)), latency: latency, capacity: capacity,
		requests: 8,
	}
	d.run(10 * time.Second)
	d.link = math.Inf(1)
	return d
}

// run returns the mean throughput and the p99 latency.
func (d *disk) run(duration time.Duration) (throughput float64, p99 time.Duration) {
	var all []time.Duration
	windows := int(duration / Interval)
	for range windows {
		rate := min(d.law.limit(d.state), d.link, 0.98*d.capacity)
		w := window{elapsed: Interval, work: int64(rate * Interval.Seconds())}
		for range d.requests {
			mean := float64(d.latency) / (1 - rate/d.capacity)
			w.latencies = append(w.latencies, time.Duration(mean*(1+d.rng.ExpFloat64())/2))
		}
		d.state = d.law.step(d.state, w)
		throughput += rate / float64(windows)
		all = append(all, w.latencies...)
	}
	slices.Sort(all)
	return throughput, all[len(all)*99/100]
}

// undisturbedP99 is the p99 of the model's distribution without background work.
func (d *disk) undisturbedP99() time.Duration {
	return time.Duration(float64(d.latency) * (1 + math.Log(100)) / 2)
}

func TestTheRateSettlesOnAnyDisk(t *testing.T) {
	for name, law := range map[string]Law{"clients": Clients, "probe": Probe} {
		for seed := range uint64(10) {
			for _, capacity := range []float64{100 * mib, 600 * mib, 5000 * mib} {
				d := newDisk(law, seed, 10*time.Millisecond, capacity)
				d.run(5 * time.Second)
				rate, p99 := d.run(25 * time.Second)
				if rate < capacity/4 || p99 > 3*d.undisturbedP99() { // without pacing it is 50 times
					t.Errorf("%s, seed %d, a disk of %.0f MiB/s: %.0f MiB/s, p99 %s against %s", name, seed,
						capacity/mib, rate/mib, p99, d.undisturbedP99())
				}
			}
		}
	}
}

func TestTheLimitNeverFallsBelowTheMinimum(t *testing.T) {
	d := newDisk(Clients, 1, time.Millisecond, 600*mib)
	lowest := math.Inf(1)
	for range 15 {
		d.latency *= 2
		d.run(Interval)
		lowest = min(lowest, d.law.limit(d.state))
	}
	if lowest != MinRate {
		t.Errorf("the lowest limit is %.1f MiB/s", lowest/mib)
	}
}

func TestTheBaselineFollowsTheClientsOwnLoad(t *testing.T) {
	d := newDisk(Clients, 1, 5*time.Millisecond, 600*mib)
	d.run(5 * time.Second)
	d.latency *= 10
	d.run(20 * time.Second)
	if rate, _ := d.run(10 * time.Second); rate < d.capacity/4 {
		t.Errorf("latency that the copy does not cause holds it at %.0f MiB/s", rate/mib)
	}
	d.latency /= 10
	d.run(5 * time.Minute)
	if _, p99 := d.run(20 * time.Second); p99 > 3*d.undisturbedP99() {
		t.Errorf("after the load has fallen, the p99 is %s against %s", p99, d.undisturbedP99())
	}
}

func TestABurstDoesNotRaiseTheBaseline(t *testing.T) {
	d := newDisk(Clients, 1, time.Millisecond, 600*mib)
	d.link, d.latency = 0, 50*time.Millisecond
	d.run(2 * time.Second)
	if got := baseline(d.state.undisturbed); got > 3*time.Millisecond {
		t.Errorf("the baseline is %s", got)
	}
}

func TestTheRateStaysNearTheThroughput(t *testing.T) {
	d := newDisk(Clients, 1, time.Millisecond, 5000*mib)
	d.link = 200 * mib
	d.run(20 * time.Second)
	if limit := d.law.limit(d.state); limit < d.link || limit > 1.01*headroom*d.link {
		t.Errorf("behind a link of 200 MiB/s, the limit is %.0f MiB/s", limit/mib)
	}
	d.link = 0
	d.run(restartAfter)
	if limit := d.law.limit(d.state); limit != Clients.Initial {
		t.Errorf("the next copy starts at %.0f MiB/s", limit/mib)
	}
}

func TestAFastProbeSetsNoLimit(t *testing.T) {
	d := newDisk(Probe, 1, 200*time.Microsecond, 5000*mib)
	d.link, d.requests = 1000*mib, 1
	if rate, _ := d.run(2 * time.Minute); rate < 0.999*d.link {
		t.Errorf("the copy runs at %.0f MiB/s", rate/mib)
	}
}

func TestStepLeavesItsArgumentAlone(t *testing.T) {
	s := state{rate: MinRate, undisturbed: append(make([]time.Duration, 0, 4), 3, 1, 2)}
	Clients.step(s, window{elapsed: Interval, work: 1, latencies: []time.Duration{9}})
	if got := s.undisturbed[:4]; !slices.Equal(got, []time.Duration{3, 1, 2, 0}) {
		t.Errorf("the latencies are %v", got)
	}
}
