// Package eventually polls for a condition in tests.
package eventually

import (
	"testing"
	"time"
)

// Holds waits until cond returns true, and fails the test after a minute.
func Holds(t testing.TB, what string, cond func() bool) {
	t.Helper()
	tick := time.NewTicker(2 * time.Millisecond)
	defer tick.Stop()
	for end := time.Now().Add(time.Minute); !cond(); <-tick.C {
		if time.Now().After(end) {
			t.Fatalf("not within a minute: %s", what)
		}
	}
}
