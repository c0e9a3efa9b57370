package sim

import (
	"context"
	"time"

	leading "github.com/naradctl/naradctl-plane/controller"
	"github.com/naradctl/naradctl-plane/internal/cluster"
	planev1 "github.com/naradctl/naradctl-plane/proto/naradplane/v1"
)

// shuffle starts up to three moves, mostly from or to h, without waiting for them.
func (in *incidents) shuffle(p *proc, h *agentHost) {
	w := in.w
	for range w.rng.IntN(4) {
		a, to := pick(w, in.assignments()), h
		if a.Owner == h.id || w.rng.IntN(4) == 0 {
			to = in.other(in.hostOf(a.Owner))
		}
		_ = in.startMove(p, a.Partition.Index, to, planev1.Cutover_CUTOVER_AUTO)
		p.sleep(w.between(0, 4*time.Second))
	}
}

// rollBackDisk takes a snapshot of a running host, and later starts the host from it.
func (in *incidents) rollBackDisk(p *proc) {
	w, h := in.w, in.anyOwner()
	in.shuffle(p, h)
	w.log("snapshot of %s", h.id)
	mem, dbmem := h.mem.PowerCut(nil), h.dbmem.PowerCut(nil)
	in.shuffle(p, h)
	p.sleep(w.between(time.Second, 3*time.Second))
	h.pinned = true
	h.start()
	reported := in.awaitReport(p, h)
	in.powerOff(p, h)
	in.mayDiscard(p)
	in.cover("disk rollback")
	before := in.onDisk(h)
	in.check(findKeys(h.mem, "/data", before)) // a copy is still pending just after its flip
	h.mem, h.dbmem = mem, dbmem
	in.destroyed(h, before, in.onDisk(h))
	if w.rng.IntN(3) == 0 {
		in.startWithoutController(p, h)
		return
	}
	w.faultsOver = true // a late registration would be a start without the controller
	h.start()
	in.checkRollbackNoticed(p, h, reported)
	w.faultsOver = false
}

// rollBackSource rolls the source of a ready move back to before records that the move has copied. The move is often
// cancelled meanwhile. Those records are never excused, although only a staged copy has them.
func (in *incidents) rollBackSource(p *proc) {
	w, a := in.w, pick(in.w, in.assignments())
	h := in.hostOf(a.Owner)
	h.pinned = true
	h.start()
	mem, dbmem := h.mem.PowerCut(nil), h.dbmem.PowerCut(nil)
	p.sleep(w.between(time.Second, 3*time.Second))
	copied := h.recordsOf(a.Partition)
	if !in.holdMove(p, a.Partition.Index, in.other(h)) {
		return // status asks for the cutover
	}
	in.cover("source rolled back during a move")
	h.stop(true)
	if w.rng.IntN(2) == 0 {
		_ = in.run(p, "move cancel "+cluster.FormatPartition("t", a.Partition.Index))
	}
	in.powerOff(p, h)
	before := in.onDisk(h)
	h.mem, h.dbmem = mem, dbmem
	in.destroyed(h, before, in.onDisk(h))
	for _, key := range copied {
		delete(in.excused, key)
	}
}

// forgetLiveDisk forgets a node whose disk then reappears.
func (in *incidents) forgetLiveDisk(p *proc) {
	w, h := in.w, in.anyOwner()
	in.shuffle(p, h)
	in.powerOff(p, h)
	in.mayDiscard(p)
	if in.forget(p, h) == nil {
		in.cover("forgotten disk returns")
	}
	in.shuffle(p, in.other(h))
	if w.rng.IntN(2) == 0 {
		in.startWithoutController(p, h)
	}
}

// restoreController restores a backup from before some moves, and starts the agents in any order.
func (in *incidents) restoreController(p *proc) {
	w, r := in.w, in.w.restores
	err := r.backUp()
	in.shuffle(p, in.anyOwner())
	in.shuffle(p, in.anyOwner())
	for _, h := range in.hosts {
		if w.rng.IntN(2) == 0 {
			h.pinned = true
			h.stop(w.rng.IntN(2) == 0)
			w.after(w.between(0, 6*time.Second), h.start)
		}
	}
	before := in.assignments()
	if err == nil {
		in.cover("restore")
		err = r.restore(r.backups[len(r.backups)-1])
	}
	if err != nil {
		w.violated("I1", "restore: %v", err)
	}
	for range 30 {
		p.sleep(200 * time.Millisecond)
		in.checkOwnersRestored(before)
	}
	in.mayDiscard(p)
}

func (in *incidents) forget(p *proc, h *agentHost) error {
	return in.do(p, "forget "+string(h.id), func(ctx context.Context, c *leading.Controller) error {
		return errorOf(c.Nodes.ForgetMember(ctx, &planev1.ForgetMemberRequest{Id: string(h.id), AcceptLoss: true}))
	})
}
