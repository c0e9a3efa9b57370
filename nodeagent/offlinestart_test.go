package nodeagent

import (
	"testing"

	"github.com/naradctl/naradctl-plane/internal/cluster"
	"github.com/naradctl/naradctl-plane/transfer/store"
)

func TestDecideWithoutControllers(t *testing.T) {
	served := func(c *store.Copy) { c.Resumable = true }
	for name, c := range map[string]struct {
		copy      func(*store.Copy)
		situation func(*Situation)
		want      string
	}{
		"rebooted": {served, nil, "resume epoch=3"},
		"crashed":  {func(c *store.Copy) { c.Resumable, c.Open, c.Ended = true, true, true }, nil, "resume epoch=3"},
		"running": {
			func(c *store.Copy) { c.Resumable, c.Open = true, true }, func(s *Situation) { s.OpenEpoch = 3 }, "",
		},
		"not serving": {func(*store.Copy) {}, nil, ""},
		"moving": {
			served, func(s *Situation) { s.Assignment, s.Marked = movingAway(3, 4), ids(7) }, "resume epoch=3",
		},
		"not asked":   {served, func(s *Situation) { s.Offline = false }, ""},
		"unconfirmed": {served, func(s *Situation) { s.Assignment.Unconfirmed = true }, ""},
		"not owned":   {served, func(s *Situation) { s.Assignment = theirs(4) }, ""},
		"replaced":    {served, func(s *Situation) { s.NewerOwner = "other" }, "yield to=other"},
		"being replaced here": {
			served, func(s *Situation) { s.Assignment.Fresh, s.Assignment.Opened = 9, false }, "",
		},
		"yielded, with a stale view": {
			func(c *store.Copy) { c.Yielded = true }, func(s *Situation) { s.Offline, s.Synced = false, true },
			"reopen epoch=3",
		},
		"yielded during a move": {
			func(c *store.Copy) { c.Yielded = true },
			func(s *Situation) { s.Offline, s.Synced, s.Marked = false, true, ids(7) }, "reopen epoch=3",
		},
	} {
		s := Situation{
			Self: "me", Partition: pid(7, 0), Topic: true, Service: true, Offline: true, Assignment: mine(3, true),
			Copies: []store.Copy{activeCopy(7, false)},
		}
		if c.copy(&s.Copies[0]); c.situation != nil {
			c.situation(&s)
		}
		if got := render(Decide(s)); got != c.want {
			t.Errorf("%s: got %q, want %q", name, got, c.want)
		}
	}
}

func TestNewerOwnerOutlastsItsWitness(t *testing.T) {
	o, p := offlineStart{allowed: true}, pid(7, 0)
	if offline, _ := o.verdict(p); offline {
		t.Error("services may start before any peer was asked")
	}
	o.learn(map[cluster.PartitionID]cluster.NodeID{p: "other"})
	o.learn(nil)
	if offline, owner := o.verdict(p); !offline || owner != "other" {
		t.Errorf("offline is %t, and the newer owner is %q", offline, owner)
	}
	o.end()
	if offline, owner := o.verdict(p); offline || owner != "" {
		t.Errorf("after a leader has answered, offline is %t, and the newer owner is %q", offline, owner)
	}
}
