package pacing

import (
	"fmt"
	"testing"
	"testing/synctest"
	"time"
)

// unaffected is a model of a node whose latencies do not depend on background work, so that all pacing is needless.
type unaffected struct {
	law   Law
	state state
	// demand is the rate of the work without pacing, in bytes per second.
	demand float64
	// A request arrives once per period, and latency returns the duration of the nth request.
	period  time.Duration
	latency func(n int) time.Duration
}

func always(d time.Duration) func(int) time.Duration { return func(int) time.Duration { return d } }

// lost runs the model, and returns the time by which pacing has delayed the work.
func (u *unaffected) lost(duration time.Duration) (lost time.Duration) {
	var lastRequest time.Duration
	if len(u.state.undisturbed) == 0 {
		lastRequest = -u.law.Horizon // a new node has had no client
	}
	for now := time.Duration(0); now < duration; now += Interval {
		rate := u.demand
		if now-lastRequest < u.law.Horizon {
			rate = min(rate, u.law.limit(u.state))
		}
		w := window{elapsed: Interval, work: int64(rate * Interval.Seconds())}
		if now%u.period == 0 {
			w.latencies, lastRequest = []time.Duration{u.latency(int(now / u.period))}, now
		}
		u.state = u.law.step(u.state, w)
		if rate < u.demand {
			lost += time.Duration((1 - rate/u.demand) * float64(Interval))
		}
	}
	return lost
}

var periods = []time.Duration{Interval, 300 * time.Millisecond, 900 * time.Millisecond, 2 * time.Second}

// A new or restarted node gets its first client in the middle of a long job.
func TestHarmlessLatenciesNeedNoBaseline(t *testing.T) {
	for _, latency := range []time.Duration{15 * time.Microsecond, 800 * time.Microsecond} {
		for _, period := range periods {
			u := unaffected{Clients, Clients.start(), 1000 * mib, period, always(latency)}
			if lost := u.lost(5 * time.Minute); lost > 0 {
				t.Errorf("a request of %s every %s delays the work by %s", latency, period, lost)
			}
		}
	}
}

func TestSparseRequestsDoNotProlongTheFirstMeasurement(t *testing.T) {
	for _, period := range periods {
		u := unaffected{Clients, Clients.start(), 100 * mib, period, always(5 * time.Millisecond)}
		if lost := u.lost(remeasureEvery); lost == 0 || lost > remeasureFor {
			t.Errorf("a request every %s delays the work by %s", period, lost)
		}
	}
}

func TestTheRateRisesQuicklyWhileLatenciesAreHarmless(t *testing.T) {
	u := unaffected{Clients, Clients.start(), 0, 300 * time.Millisecond, always(100 * time.Microsecond)}
	u.lost(time.Minute)
	if limit := Clients.limit(u.state); limit != Clients.Initial {
		t.Errorf("without any latency under load, work starts at %.0f MiB/s", limit/mib)
	}
	u.demand = 1000 * mib
	if lost := u.lost(time.Minute); lost > time.Second {
		t.Errorf("the work is delayed by %s", lost)
	}
}

// A thread that waits for a CPU occasionally takes a hundred times the baseline of a fast disk.
func TestRareOutliersCostLittle(t *testing.T) {
	for name, law := range map[string]Law{"clients": Clients, "probe": Probe} {
		for _, period := range periods {
			t.Run(fmt.Sprint(name, "/", period), func(t *testing.T) {
				u := unaffected{law, law.start(), 400 * mib, period, func(n int) time.Duration {
					if n%30 == 12 {
						return 8 * time.Millisecond
					}
					return 50 * time.Microsecond
				}}
				if lost := u.lost(2 * time.Minute); lost > 2*remeasureFor {
					t.Errorf("the work is delayed by %s", lost)
				}
			})
		}
	}
}

// Harmless or isolated requests end the first measurement without a baseline. Later clients must still be protected.
func TestClientsAreProtectedWithoutAFirstBaseline(t *testing.T) {
	for _, latency := range []time.Duration{50 * time.Microsecond, 200 * time.Millisecond} {
		u := unaffected{Clients, Clients.start(), 600 * mib, 2 * time.Second, always(latency)}
		u.lost(5 * time.Second)
		d := newDisk(Clients, 1, 10*time.Millisecond, 600*mib)
		d.state = u.state
		d.run(time.Second)
		if rate, p99 := d.run(20 * time.Second); rate < d.capacity/5 || p99 > 3*d.undisturbedP99() {
			t.Errorf("after requests of %s: %.0f MiB/s, p99 %s against %s", latency, rate/mib, p99, d.undisturbedP99())
		}
	}
}

func TestBackToBackLongRequestsAreNotIsolated(t *testing.T) {
	s, long := Clients.start(), 2*Clients.Horizon
	for range 3 {
		s = Clients.step(s, window{elapsed: long, work: 200 * mib, latencies: []time.Duration{long}})
	}
	if limit := Clients.limit(s); limit >= Clients.Initial {
		t.Errorf("the limit is %.0f MiB/s", limit/mib)
	}
}

func TestAFastDiskIsNotSaturated(t *testing.T) {
	for seed := range uint64(10) {
		d := newDisk(Clients, seed, 100*time.Microsecond, 2000*mib)
		d.run(2 * time.Second)
		saturated := 0
		for range 1000 {
			if rate, _ := d.run(Interval); rate > 0.95*d.capacity {
				saturated++
			}
		}
		if saturated > 20 {
			t.Errorf("seed %d: the disk is saturated in %d of 1000 windows", seed, saturated)
		}
	}
}

func TestDebtIsRepaidAtARaisedLimit(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := New()
		clients := p.NewSignal(Clients)
		began := clients.Begin()
		p.reserve(MinRate / 2)
		clients.End(began)
		<-time.After(Interval)
		if delay, want := p.reserve(mib), timeFor(MinRate/2, Clients.Initial); delay > want {
			t.Errorf("the next work waits for %s, want at most %s", delay, want)
		}
	})
}
