package pacing

import (
	"context"
	"sync"
	"testing"
	"testing/synctest"
	"time"
)

const piece = 256 << 10

// busy returns a Pacer at MinRate: it has a client and no baseline.
func busy() *Pacer {
	p := New()
	p.NewSignal(Clients).Begin()
	return p
}

// timeToCopy returns how long wait delays the given number of bytes.
func timeToCopy(t *testing.T, wait func(context.Context, int) error, bytes int) time.Duration {
	began := time.Now()
	for range bytes / piece {
		if err := wait(t.Context(), piece); err != nil {
			t.Error(err)
		}
	}
	return time.Since(began)
}

func TestWorkIsDelayedOnlyForClients(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := New()
		clients := p.NewSignal(Clients)
		check := func(when string, want time.Duration) {
			t.Helper()
			took := timeToCopy(t, p.Wait, MinRate/2)
			if (took-want).Abs() > want/10 || p.Yields() != (want > 0) {
				t.Errorf("%s: took %s, want %s; yields: %t", when, took, want, p.Yields())
			}
		}
		check("without clients", 0)
		began := clients.Begin()
		<-time.After(time.Minute)
		check("during a long request", time.Second/2)
		p.SetDisabled(true)
		check("disabled", 0)
		p.SetDisabled(false)
		clients.End(began)
		check("after a request", time.Second/2)
		<-time.After(Clients.Horizon)
		check("after the clients have left", 0)
		if took := timeToCopy(t, (*Pacer)(nil).Wait, MinRate); took != 0 {
			t.Errorf("a nil Pacer delays by %s", took)
		}
	})
}

func TestSlowRequestsLowerTheRateAndFastOnesRaiseIt(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := New()
		clients := p.NewSignal(Clients)
		serve := func(latency time.Duration) {
			for range 20 {
				began := clients.Begin()
				<-time.After(latency)
				clients.End(began)
				<-time.After(50*time.Millisecond - latency)
			}
		}
		// rateAfter copies for a second while clients see a latency, and returns the limit.
		rateAfter := func(latency time.Duration) float64 {
			ctx, stop := context.WithCancel(t.Context())
			var copying sync.WaitGroup
			copying.Go(func() {
				for p.Wait(ctx, piece) == nil {
				}
			})
			serve(latency)
			stop()
			copying.Wait()
			limit, _ := p.limit(time.Now())
			return limit
		}
		serve(time.Millisecond)
		if rate := rateAfter(time.Millisecond); rate < 1.5*Clients.Initial {
			t.Errorf("fast requests: %.0f MiB/s", rate/mib)
		}
		if rate := rateAfter(40 * time.Millisecond); rate > negligibleRate {
			t.Errorf("slow requests: %.0f MiB/s", rate/mib)
		}
	})
}

func TestEveryCallerMakesProgress(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := busy()
		var callers sync.WaitGroup
		for range 200 {
			callers.Go(func() {
				if took := timeToCopy(t, p.Wait, minCallerRate); took > time.Second {
					t.Errorf("a caller took %s", took)
				}
			})
		}
		callers.Wait()
	})
}

func TestLateTimersDoNotLowerTheRate(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p, began := busy(), time.Now()
		for range MinRate / 1024 {
			if delay := p.reserve(1024); delay > 0 {
				<-time.After(max(delay, time.Millisecond))
			}
		}
		if took := time.Since(began); (took - time.Second).Abs() > 10*time.Millisecond {
			t.Errorf("a second's bytes took %s", took)
		}
	})
}

func TestLiftingEndsAWait(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := busy()
		var job Job
		job.Set(p, true)
		timeToCopy(t, job.Wait, 2*piece)
		if job.Slowed() {
			t.Error("one short wait counts as slowed")
		}
		if timeToCopy(t, job.Wait, MinRate); !job.Slowed() {
			t.Error("a job at its limit is not slowed")
		}
		took := make(chan time.Duration)
		go func() { took <- timeToCopy(t, job.Wait, MinRate) }()
		synctest.Wait()
		job.Set(p, false)
		if d := <-took; d != 0 || job.Slowed() || job.Paced() {
			t.Errorf("after lifting: waited %s; slowed: %t; paced: %t", d, job.Slowed(), job.Paced())
		}
	})
}
