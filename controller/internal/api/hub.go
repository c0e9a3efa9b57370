package api

import (
	"sync"
	"sync/atomic"

	"github.com/naradctl/naradctl-plane/fsm"
	"github.com/naradctl/naradctl-plane/internal/cluster"
)

// hubBatch bounds the revisions that the hub reads in one batch.
const hubBatch = 1024

// hub reads the history on behalf of all watches and wakes only those that a commit affects. That matters because every
// agent has a watch, while most commits affect one partition. Its goroutine runs only while there are watches.
type hub struct {
	machine *fsm.Machine
	// seen is the last revision for which all affected watches have been woken.
	seen atomic.Uint64

	mu struct {
		sync.Mutex
		count  int
		nodes  map[cluster.NodeID]map[*subscription]struct{}
		routes map[*subscription]struct{}
		stop   chan struct{}
		done   chan struct{}
	}
}

// subscription is one watch's registration with the hub.
type subscription struct {
	node cluster.NodeID // empty for a watch of routes
	// due is set when the history may have changes for the watch. wake is signalled afterwards.
	due  atomic.Bool
	wake chan struct{}
}

func newHub(m *fsm.Machine) *hub {
	h := &hub{machine: m}
	h.mu.nodes, h.mu.routes = map[cluster.NodeID]map[*subscription]struct{}{}, map[*subscription]struct{}{}
	return h
}

// join subscribes a node's watch, or a routes watch if id is empty. The subscription starts out due.
func (h *hub) join(id cluster.NodeID) *subscription {
	s := &subscription{node: id, wake: make(chan struct{}, 1)}
	s.due.Store(true)
	h.mu.Lock()
	defer h.mu.Unlock()
	switch set := h.mu.nodes[id]; {
	case id == "":
		h.mu.routes[s] = struct{}{}
	case set == nil:
		h.mu.nodes[id] = map[*subscription]struct{}{s: {}}
	default:
		set[s] = struct{}{}
	}
	if h.mu.count++; h.mu.count == 1 {
		h.mu.stop, h.mu.done = make(chan struct{}), make(chan struct{})
		// Take the position before the watch reads the state, so that every later revision wakes it.
		at := fsm.Get(h.machine, fsm.Reader.Revision)
		h.seen.Store(uint64(at))
		go h.run(at, h.mu.stop, h.mu.done)
	}
	return s
}

// leave ends a subscription. The last one also stops the hub's goroutine and waits for it.
func (h *hub) leave(s *subscription) {
	h.mu.Lock()
	if s.node == "" {
		delete(h.mu.routes, s)
	} else if delete(h.mu.nodes[s.node], s); len(h.mu.nodes[s.node]) == 0 {
		delete(h.mu.nodes, s.node)
	}
	var done chan struct{}
	if h.mu.count--; h.mu.count == 0 {
		close(h.mu.stop)
		done = h.mu.done
	}
	h.mu.Unlock()
	if done != nil {
		<-done
	}
}

func (h *hub) run(at cluster.Revision, stop, done chan struct{}) {
	defer close(done)
	for {
		// Get the channel before reading the history, so that no revision is missed.
		updated := h.machine.Updated()
		revisions, err := h.machine.Changes(at, hubBatch)
		switch {
		case cluster.ReasonOf(err) == cluster.ReasonRevisionCompacted:
			// A snapshot replaced the state. Wake all watches, so that each handles the gap itself.
			at = fsm.Get(h.machine, fsm.Reader.Revision)
			h.notify(audience{all: true, routes: true})
		case err != nil:
			h.notify(audience{all: true, routes: true}) // the watches will hit the same error
			return
		default:
			c := audience{}
			for _, rc := range revisions {
				for _, change := range rc.Changes {
					c.add(change)
				}
				at = rc.Revision
			}
			h.notify(c)
		}
		h.seen.Store(uint64(at))
		if len(revisions) == hubBatch {
			select {
			case <-stop:
				return
			default:
				continue
			}
		}
		select {
		case <-stop:
			return
		case <-updated:
		}
	}
}

// notify wakes the watches in an audience.
func (h *hub) notify(c audience) {
	h.mu.Lock()
	defer h.mu.Unlock()
	if c.all {
		for _, set := range h.mu.nodes {
			wakeAll(set)
		}
	} else {
		for id := range c.nodes {
			wakeAll(h.mu.nodes[id])
		}
	}
	if c.routes {
		wakeAll(h.mu.routes)
	}
}

func wakeAll(set map[*subscription]struct{}) {
	for s := range set {
		s.due.Store(true)
		select {
		case s.wake <- struct{}{}:
		default:
		}
	}
}

// audience is the set of watches that some changes affect. It must include every watch whose filter passes one of them,
// and may include more.
type audience struct {
	all, routes bool
	nodes       map[cluster.NodeID]struct{}
}

func (c *audience) add(ch cluster.Change) {
	switch {
	case ch.Assignment != nil, ch.AssignmentRemoved != nil:
		c.routes = true
		for _, a := range []*cluster.Assignment{ch.Assignment, ch.Before} {
			if a != nil {
				c.all = c.all || a.Unconfirmed
				c.name(a.Owner, a.Target)
			}
		}
	case ch.Outcome != nil:
		c.name(ch.Outcome.Source, ch.Outcome.Destination)
	case ch.OutcomeRemoved != nil:
		c.name(ch.OutcomeRemoved.Source, ch.OutcomeRemoved.Destination)
	default:
		c.all, c.routes = true, true
	}
}

func (c *audience) name(ids ...cluster.NodeID) {
	if c.nodes == nil {
		c.nodes = map[cluster.NodeID]struct{}{}
	}
	for _, id := range ids {
		c.nodes[id] = struct{}{}
	}
}
