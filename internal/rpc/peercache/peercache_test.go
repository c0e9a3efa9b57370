package peercache

import (
	"strconv"
	"testing"
	"testing/synctest"
	"time"
)

func create(address string) *string { return &address }

func TestEvictsOnlyUnusedPeers(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := Cache[*string]{Busy: func(v *string) bool { return *v == "busy" }}
		busy, called := c.Get("busy", create), c.Get("called", create)
		const perInterval = 10
		for i := range 1000 {
			<-time.After(SweepInterval / perInterval)
			c.Get(strconv.Itoa(i), create)
			if c.Get("called", create) != called {
				t.Fatal("a peer in use was evicted")
			}
			if n := len(c.Values()); n > 2+2*perInterval {
				t.Fatalf("%d values after %d departed peers", n, i)
			}
		}
		if c.Get("busy", create) != busy {
			t.Error("a busy peer was evicted")
		}
	})
}

func TestKeepsABurstOfNewPeers(t *testing.T) {
	var c Cache[*string]
	for i := range 100 {
		c.Get(strconv.Itoa(i), create)
	}
	if n := len(c.Values()); n != 100 {
		t.Errorf("%d values, want 100", n)
	}
}
