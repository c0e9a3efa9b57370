package sim

import (
	"context"
	"maps"
	"slices"
	"time"

	leading "github.com/naradctl/naradctl-plane/controller"
	"github.com/naradctl/naradctl-plane/fsm"
	"github.com/naradctl/naradctl-plane/internal/cluster"
	planev1 "github.com/naradctl/naradctl-plane/proto/naradplane/v1"
)

// longOutage outlasts the minute after which an audit counts as stalled.
const longOutage = 75 * time.Second

// decommissions returns the incidents in which a node leaves. The recovery after each checks that the drain ends.
func (in *incidents) decommissions() []func(*proc) {
	kinds := []func(*proc){in.drainDestination, in.drainSourceOfDeadOwner, in.drainTwoOwners, in.drainNewcomer}
	if !in.services {
		kinds = append(kinds, in.drainQueue)
	}
	return kinds
}

// decommission starts a node's drain, and resumes the planner.
func (in *incidents) decommission(p *proc, h *agentHost, what string) {
	h.drainBegan, in.draining[h.id] = in.w.now, true
	err := in.do(p, "decommission "+string(h.id), func(ctx context.Context, c *leading.Controller) error {
		return errorOf(c.Nodes.Decommission(ctx, &planev1.DecommissionRequest{Id: string(h.id)}))
	})
	if err != nil {
		delete(in.draining, h.id)
		return
	}
	in.cover(what)
	_ = in.setPaused(p, false) // otherwise the status asks for it
}

// crash powers a host off until the end of the incident. Unlike powerOff, it returns before the leader can notice.
func (in *incidents) crash(p *proc, h *agentHost) {
	h.pinned = true
	h.stop(true)
	p.sleep(time.Millisecond)
}

// drainDestination decommissions the destination of a move whose source has just crashed.
func (in *incidents) drainDestination(p *proc) {
	source := in.hostOf(in.assignments()[0].Owner)
	dest := in.other(source)
	if !in.holdMove(p, 0, dest) {
		return // status asks for the cutover
	}
	in.crash(p, source)
	in.decommission(p, dest, "drain of a destination")
	p.sleep(in.w.between(0, 2*time.Second))
	_ = in.run(p, "move cancel t/0") // the planner may have been faster
	p.sleep(in.w.between(2*time.Second, 10*time.Second))
}

// drainSourceOfDeadOwner decommissions a node that has an old copy, while the new owner is down for a long time.
func (in *incidents) drainSourceOfDeadOwner(p *proc) {
	source := in.hostOf(in.assignments()[0].Owner)
	owner := in.other(source)
	if !in.moveFirst(p, owner) {
		return
	}
	p.sleep(in.w.between(0, 2*time.Second))
	// Queued records would delay the drain for another reason, and a restart would begin the minute again.
	in.writing, source.pinned = false, true
	p.sleep(time.Second)
	source.start()
	in.crash(p, owner)
	in.decommission(p, source, "drain with a dead owner")
	waitFor(p, longOutage, func() bool { return !in.draining[source.id] })
}

// drainTwoOwners decommissions both the source and the destination of a finished move.
func (in *incidents) drainTwoOwners(p *proc) {
	source := in.hostOf(in.assignments()[0].Owner)
	if owner := in.other(source); in.moveFirst(p, owner) {
		in.decommission(p, owner, "drain of a new owner")
		p.sleep(in.w.between(0, 2*time.Second))
		in.decommission(p, source, "drain with a leaving owner")
		p.sleep(in.w.between(0, 8*time.Second))
	}
}

// drainNewcomer decommissions a host, and does so again just after it has joined with an empty disk.
func (in *incidents) drainNewcomer(p *proc) {
	h := in.other(nil)
	in.decommission(p, h, "drain")
	if waitFor(p, 40*time.Second, func() bool { return !in.draining[h.id] && in.isMember(h.id) }) {
		in.shuffle(p, h)
		in.decommission(p, h, "drain of a new node")
		p.sleep(in.w.between(0, 5*time.Second))
	}
}

// drainQueue decommissions a node that has queued records for an owner that is down.
func (in *incidents) drainQueue(p *proc) {
	owner := in.anyOwner()
	h := in.other(owner)
	h.pinned = true
	h.start()
	in.powerOff(p, owner)
	in.writing = false
	in.decommission(p, h, "drain with a queue")
	waitFor(p, longOutage/2, func() bool { return !in.draining[h.id] })
}

func (in *incidents) isMember(id cluster.NodeID) (member bool) {
	in.state().Read(func(r fsm.Reader) { _, member = r.Node(id) })
	return member
}

// observeRemovals runs after each entry that the controller applies. It checks a node at the moment of its removal, and
// usually wipes it then. Otherwise the agent runs for a while longer, and must not come back.
func (in *incidents) observeRemovals() {
	w := in.w
	for _, h := range in.hosts {
		switch {
		case h.decommissioned && in.isMember(h.id):
			in.checkRejoined(h)
		case in.draining[h.id] && !in.isMember(h.id):
			delete(in.draining, h.id)
			in.cover("removal")
			in.checkNothingNeeded(h)
			h.decommissioned = true
			w.after(pick(w, []time.Duration{0, 0, 4 * time.Second}), func() { in.wipe(h) })
		}
	}
}

// checkRejoined is called if a decommissioned node has registered again. A delayed message can cause that, but the node
// must then be draining.
func (in *incidents) checkRejoined(h *agentHost) {
	in.state().Read(func(r fsm.Reader) {
		if n, _ := r.Node(h.id); !n.Decommissioning() {
			in.w.violated("I11", "%s has joined again after its decommission", h.id)
		}
	})
	in.cover("rejoined")
	h.decommissioned, in.draining[h.id] = false, true
}

// checkNothingNeeded checks that every acknowledged record on a removed node, even a staged or queued one, is also on
// another host. A host that was down throughout the drain does not count, because its disk may be lost.
func (in *incidents) checkNothingNeeded(h *agentHost) {
	own, elsewhere := in.onDisk(h), keySet{}
	entries, err := h.mem.List("/data")
	in.check(err)
	for _, name := range entries {
		found := keySet{}
		in.check(findKeys(h.mem, "/data/"+name, found))
		for key := range found {
			// The trash may still hold a copy that was rightly deleted before an incident destroyed the record.
			if name != "trash" || !in.excused[key] {
				own[key] = true
			}
		}
	}
	for _, other := range in.hosts {
		if other != h && !other.lost && !other.decommissioned && !other.downSince(h.drainBegan) {
			in.addCopies(other, elsewhere)
			in.check(findKeys(other.mem, "/", elsewhere)) // a copy is still pending just after its flip
		}
	}
	keys := sortedKeys(own, compareKeys)
	if i := slices.IndexFunc(keys, func(key string) bool { return in.acked[key] && !elsewhere[key] }); i >= 0 {
		in.w.violated("I11", "%s is removed with what may be the last copy of %s", h.id, keys[i])
	}
}

// wipe empties the disks of a removed node. The host then joins as a new node.
func (in *incidents) wipe(h *agentHost) {
	if !h.decommissioned {
		return // it has rejoined
	}
	h.stop(true)
	h.mem, h.dbmem, h.decommissioned = emptyDisk(), emptyDisk(), false
	h.emptyFiles()
	maps.DeleteFunc(in.lastUsed, func(k heldCopy, _ time.Duration) bool { return k.node == h.id })
	h.start()
}
