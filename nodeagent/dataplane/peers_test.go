package dataplane

import (
	"context"
	"errors"
	"testing"
	"time"
)

// A peer is reported once it has failed for lostAfter, and only while calls to it keep failing.
func TestLostPeersAreReported(t *testing.T) {
	ps := newPeers(Deps{}, 1)
	refused := errors.New("connection refused")
	call := func(address string, err error) *peer {
		p := ps.at(address)
		_ = p.call(t.Context(), time.Second, func(context.Context) error { return err })
		return p
	}
	call("10.0.0.1:7500", nil)
	lost := call("10.0.0.2:7500", refused)
	now := time.Now()
	if got := ps.lost(now); len(got) != 0 {
		t.Errorf("a peer is reported after one failure: %v", got)
	}
	later := now.Add(lostAfter + time.Second)
	lost.mu.last = later // it is still failing at that time
	if got := ps.lost(later); len(got) != 1 || got[0].Address != "10.0.0.2:7500" || !errors.Is(got[0].Err, refused) {
		t.Errorf("after %s: %v", lostAfter, got)
	}
	if got := ps.lost(later.Add(forgetAfter + time.Second)); len(got) != 0 {
		t.Errorf("a peer that is no longer called is reported: %v", got)
	}
	lost.mu.Lock()
	lost.mu.retryAt = time.Time{}
	lost.mu.Unlock()
	call("10.0.0.2:7500", nil)
	if got := ps.lost(later); len(got) != 0 {
		t.Errorf("a recovered peer is reported: %v", got)
	}
}
