package client

import (
	"context"
	"errors"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	nodev1 "github.com/naradctl/naradctl-plane/proto/naradnode/v1"
	planev1 "github.com/naradctl/naradctl-plane/proto/naradplane/v1"
	"github.com/naradctl/naradctl-plane/test/rig/eventually"
)

func node(id string, alive, draining bool) *planev1.Change {
	n := &planev1.Node{
		NodeId: id, Address: id + ":7500", Status: planev1.NodeStatus_NODE_STATUS_DEAD, Draining: draining,
	}
	if alive {
		n.Status = planev1.NodeStatus_NODE_STATUS_ALIVE
	}
	return &planev1.Change{Change: &planev1.Change_Node{Node: n}}
}

func noPreference() string { return "" }

func owned(index uint32, owner string) *planev1.Change {
	return &planev1.Change{Change: &planev1.Change_Assignment{Assignment: &planev1.Assignment{
		Partition: &planev1.Partition{TopicId: 1, Index: index}, Owner: owner}}}
}

// Data calls try owners first, draining nodes last and dead nodes never. The order follows moves, drains and removals.
func TestDataAsksLivingNodes(t *testing.T) {
	tab := newTable()
	want := func(addresses ...string) {
		t.Helper()
		got, err := tab.agents(t.Context(), 0, noPreference)
		if err != nil {
			t.Fatal(err)
		}
		if d := cmp.Diff(addresses, got); d != "" {
			t.Errorf("-want +got:\n%s", d)
		}
	}
	tab.apply(Event{Revision: 1, Reset: true, Changes: []*planev1.Change{
		node("dead", false, false), node("draining", true, true), node("good", true, false), node("owner", true, false),
		owned(0, "owner"), owned(1, "dead")}})
	want("owner:7500", "good:7500", "draining:7500")
	tab.apply(Event{Revision: 2, Changes: []*planev1.Change{owned(0, "good")}})
	want("good:7500", "owner:7500", "draining:7500")
	tab.apply(Event{Revision: 3, Changes: []*planev1.Change{node("good", true, true),
		{Change: &planev1.Change_NodeRemoved{NodeRemoved: "draining"}}}})
	want("owner:7500", "good:7500")
	tab.apply(Event{Revision: 4, Reset: true, Changes: []*planev1.Change{node("dead", false, false)}})
	if got, err := tab.agents(t.Context(), 0, noPreference); err == nil {
		t.Errorf("a cluster of dead nodes: %v, want an error", got)
	}
}

// A call made before the routes arrive waits for them, but only for its patience.
func TestAgentsAreWaitedFor(t *testing.T) {
	tab := newTable()
	done := make(chan []string)
	go func() {
		list, _ := tab.agents(t.Context(), time.Minute, noPreference)
		done <- list
	}()
	tab.fail(&UnreachableError{Party: "controller"})
	if _, err := tab.agents(t.Context(), 0, noPreference); err == nil {
		t.Error("without patience an unreachable cluster is an error at once")
	}
	tab.apply(Event{Revision: 1, Reset: true, Changes: []*planev1.Change{node("a", true, false)}})
	if list := <-done; len(list) != 1 {
		t.Errorf("got %v", list)
	}
}

// The owner of the selected partition is tried first.
func TestProduceAsksTheOwnerFirst(t *testing.T) {
	tab := newTable()
	tab.apply(Event{Revision: 1, Reset: true, Changes: []*planev1.Change{node("a", true, false), node("b", true, false),
		owned(0, "a"), owned(1, "b"), owned(2, "a")}})
	for number, want := range []string{"a:7500", "b:7500", "a:7500", "a:7500", "b:7500"} {
		if list, err := tab.agents(t.Context(), 0, func() string { return tab.owner(uint64(number)) }); err != nil ||
			len(list) != 2 || list[0] != want {
			t.Errorf("number %d: %v, %v; want %s first", number, list, err, want)
		}
	}
}

// A key stays pinned to the agent that queued its records, until a request sent later reports that none are queued.
func TestKeysStayPinnedWhileQueued(t *testing.T) {
	c, err := New(Options{Controllers: []string{"127.0.0.1:1"}})
	if err != nil {
		t.Fatal(err)
	}
	defer c.Close()
	r := c.routes
	tab := newTable()
	r.of["orders"] = tab
	tab.apply(Event{Revision: 1, Reset: true, Changes: []*planev1.Change{node("old", true, false),
		node("new", true, false), owned(0, "new")}})
	record := &nodev1.ProduceRecord{Key: []byte("k")}
	want := func(what, node string) {
		t.Helper()
		if got, err := r.nodeFor(t.Context(), "orders", record); err != nil || got != node {
			t.Errorf("%s: by way of %s, %v, want %s", what, got, err, node)
		}
		list, err := r.agents(t.Context(), &nodev1.ProduceRequest{
			Topic: "orders", Records: []*nodev1.ProduceRecord{record},
		})
		if err != nil || len(list) != 2 || list[0] != node+":7500" {
			t.Errorf("%s: %v, %v; want %s first", what, list, err, node)
		}
	}
	want("nothing waits", "new")
	early := time.Now()
	r.updatePins("orders", []*nodev1.ProduceRecord{record}, "old", time.Now())
	want("one waits at the old owner", "old")
	r.updatePins("orders", []*nodev1.ProduceRecord{record}, "", early)
	want("an answer to an earlier call", "old")
	r.updatePins("orders", []*nodev1.ProduceRecord{record}, "", time.Now())
	want("nothing waits any more", "new")
	if n := r.pins.Load(); n != 0 {
		t.Errorf("%d keys are remembered", n)
	}
}

// The error of an undeliverable record names the unreachable controllers.
func TestProducerNamesUnreachableControllers(t *testing.T) {
	c, err := New(Options{Controllers: []string{"127.0.0.1:1"}})
	if err != nil {
		t.Fatal(err)
	}
	defer c.Close()
	p := c.Producer("orders", ProducerOptions{Patience: 300 * time.Millisecond})
	for _, key := range []string{"", "k"} {
		s, err := p.Send(t.Context(), []byte(key), []byte("v"))
		if err != nil {
			t.Fatal(err)
		}
		if <-s.Done(); s.Err() == nil || !strings.Contains(s.Err().Error(), "127.0.0.1:1") {
			t.Errorf("with key %q: %v", key, s.Err())
		}
	}
}

// A Flush that ends before the producer's patience names what the producer keeps running into.
func TestFlushNamesTheLastFailure(t *testing.T) {
	c, err := New(Options{Controllers: []string{"127.0.0.1:1"}})
	if err != nil {
		t.Fatal(err)
	}
	defer c.Close()
	ended, cancel := context.WithCancel(t.Context())
	cancel()
	p := c.Producer("orders", ProducerOptions{})
	defer p.Close(ended)
	if _, err := p.Send(t.Context(), nil, []byte("v")); err != nil {
		t.Fatal(err)
	}
	eventually.Holds(t, "Flush names the controller", func() bool {
		err := p.Flush(ended)
		return errors.Is(err, context.Canceled) && strings.Contains(err.Error(), "127.0.0.1:1")
	})
}
