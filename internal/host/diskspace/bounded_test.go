package diskspace

import (
	"syscall"
	"testing"
	"testing/synctest"
	"time"
)

func TestHungMeasurementDelaysCallersOnce(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		results, start := make(chan error, 1), time.Now()
		check := Bounded(func() error { return <-results })
		results <- syscall.ENOSPC
		for range 5 {
			if err := check(); err != syscall.ENOSPC {
				t.Errorf("got %v instead of the last result", err)
			}
		}
		close(results)
		synctest.Wait()
		if err := check(); err != nil || time.Since(start) != measureTimeout {
			t.Errorf("got %v after %s", err, time.Since(start))
		}
	})
}
