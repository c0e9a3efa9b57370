package transfer

import (
	"testing"
	"testing/synctest"
	"time"

	"golang.org/x/time/rate"

	"github.com/naradctl/naradctl-plane/internal/cluster"
)

// A limit set on an unlimited node applies from the first byte, and a low limit leads to small reads.
func TestRateLimitAppliesImmediately(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		m := &Mover{limiter: newPace(rate.Inf)}
		set := cluster.DefaultSettings()
		if m.SetSettings(set); m.portion() != bufferSize {
			t.Errorf("without a limit a portion has %d bytes, want %d", m.portion(), bufferSize)
		}
		set.CopyRatePerNode = 64 << 10
		m.SetSettings(set)
		if left := m.limiter.limiter.TokensAt(time.Now()); left > minPortion {
			t.Errorf("%.0f bytes are free when a limit of %d per second is set", left, set.CopyRatePerNode)
		}
		if m.portion() != minPortion {
			t.Errorf("at %d per second a portion has %d bytes, want %d", set.CopyRatePerNode, m.portion(), minPortion)
		}
		// Setting the same limit again does not drain the tokens.
		m.limiter.limiter.SetLimitAt(time.Now().Add(-time.Hour), rate.Limit(set.CopyRatePerNode))
		before := m.limiter.limiter.TokensAt(time.Now())
		m.SetSettings(set)
		if after := m.limiter.limiter.TokensAt(time.Now()); after < before {
			t.Errorf("the same limit once more leaves %.0f of %.0f bytes", after, before)
		}
		set.CopyRatePerNode = 8 << 10
		if m.SetSettings(set); m.portion() != 4<<10 {
			t.Errorf("at %d per second a portion has %d bytes, want half of that", set.CopyRatePerNode, m.portion())
		}
		set.CopyRatePerNode = 400 << 20
		if m.SetSettings(set); m.portion() != bufferSize {
			t.Errorf("at %d per second a portion has %d bytes, want %d", set.CopyRatePerNode, m.portion(), bufferSize)
		}
	})
}

// A copy that is waiting under a low limit continues as soon as the limit is raised or removed.
func TestRaisedRateLimitWakesWaiters(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		for _, raised := range []cluster.Bytes{0, 1 << 30} {
			m := &Mover{limiter: newPace(rate.Inf)}
			set := cluster.DefaultSettings()
			set.CopyRatePerNode = 50
			m.SetSettings(set)
			const copies = 3
			done := make(chan error, copies)
			for range copies {
				go func() { done <- m.limiter.wait(t.Context(), minPortion) }()
			}
			synctest.Wait() // until the last copy has made its reservation
			set.CopyRatePerNode = raised
			m.SetSettings(set)
			late := time.NewTimer(10 * time.Second)
			for range copies {
				select {
				case err := <-done:
					if err != nil {
						t.Error(err)
					}
				case <-late.C:
					t.Fatalf("a copy is still waiting after the limit was set to %d", raised)
				}
			}
			late.Stop()
		}
	})
}
