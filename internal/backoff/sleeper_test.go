package backoff

import (
	"context"
	"testing"
	"testing/synctest"
	"time"
)

func TestWakeEndsOneSleep(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		simulated := WithSleep(t.Context(), func(_ context.Context, d time.Duration) { <-time.After(d) })
		for _, ctx := range []context.Context{t.Context(), simulated} {
			var s Sleeper
			check := func(what string, want time.Duration) {
				began := time.Now()
				if !s.Sleep(ctx, time.Minute) || time.Since(began).Truncate(time.Second) != want {
					t.Errorf("%s: slept for %s, want %s", what, time.Since(began), want)
				}
			}
			s.Wake()
			s.Wake()
			check("woken beforehand", 0)
			check("not woken", time.Minute)
			time.AfterFunc(time.Second, s.Wake)
			check("woken meanwhile", time.Second)
		}
	})
}
