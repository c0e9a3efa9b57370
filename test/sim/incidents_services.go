package sim

import (
	"context"
	"fmt"
	"maps"
	"os"
	"slices"
	"strings"
	"time"

	leading "github.com/naradctl/naradctl-plane/controller"
	"github.com/naradctl/naradctl-plane/internal/cluster"
	planev1 "github.com/naradctl/naradctl-plane/proto/naradplane/v1"
)

// moveFirst moves the first partition to another host, and reports whether it is served there.
func (in *incidents) moveFirst(p *proc, to *agentHost) bool {
	return in.startMove(p, 0, to, planev1.Cutover_CUTOVER_AUTO) == nil && waitFor(p, 30*time.Second, func() bool {
		a := in.assignments()[0]
		return a.Owner == to.id && a.Opened
	})
}

// fillDiskDuringHold moves adopted data, and fills the source's disk for a while.
func (in *incidents) fillDiskDuringHold(p *proc) {
	w, source := in.w, in.anyOwner()
	if !in.moveFirst(p, in.other(source)) {
		return
	}
	p.sleep(w.between(time.Second, 4*time.Second))
	if w.rng.IntN(3) > 0 {
		in.cover("full disk during a hold")
		source.fullUntil = w.now + pick(w, []time.Duration{time.Second, 15 * time.Second})
	}
	p.sleep(w.between(5*time.Second, 15*time.Second))
	in.mayDiscard(p)
}

// loseSource loses the source of a move whose destination has copied everything and may be down.
func (in *incidents) loseSource(p *proc) {
	w, source := in.w, in.anyOwner()
	dest := in.other(source)
	source.pinned, dest.pinned = true, true
	source.start()
	dest.start()
	if !in.holdMove(p, 0, dest) {
		return // status asks for the cutover
	}
	in.cover("source lost during a move")
	spare := func(h *agentHost) bool { return h != source && h != dest && !h.lost }
	if w.rng.IntN(2) == 0 && slices.ContainsFunc(in.hosts, spare) {
		dest.stop(true)
	}
	in.replaceOwner(p, source)
}

// loseOwner loses the service's host, often while the previous owner holds its old copy.
func (in *incidents) loseOwner(p *proc) {
	w := in.w
	if w.rng.IntN(3) > 0 && !in.moveFirst(p, in.other(in.anyOwner())) {
		return
	}
	p.sleep(w.between(0, 5*time.Second))
	in.cover("owner lost")
	in.replaceOwner(p, in.anyOwner())
}

// replaceOwner powers the owner off, replaces the partition with an empty one or a backup, and may move it on. The old
// host either returns after the incident, or has lost its disk.
func (in *incidents) replaceOwner(p *proc, owner *agentHost) {
	w := in.w
	in.powerOff(p, owner)
	before := in.onDisk(owner)
	if w.rng.IntN(2) == 0 && !slices.ContainsFunc(in.hosts, func(h *agentHost) bool { return h.lost }) {
		in.cover("disk lost")
		owner.lost = true
		in.destroyed(owner, before, nil)
	}
	in.mayDiscard(p)
	in.replaced = true
	var backup []string
	if keys := sortedKeys(before, compareKeys); w.rng.IntN(2) == 0 {
		backup = keys[:w.rng.IntN(len(keys)/2+1)]
	}
	var to *agentHost
	replaced := waitFor(p, 20*time.Second, func() bool {
		to = in.other(owner)
		return to.up() && in.replace(p, to, backup) == nil
	})
	if !replaced {
		w.violated("liveness", "the partition of %s cannot be replaced", owner.id)
	}
	in.cover("replace")
	p.sleep(w.between(time.Second, 4*time.Second))
	if next := in.other(to); next.up() && w.rng.IntN(3) > 0 && in.moveFirst(p, next) {
		in.cover("move after a replacement")
	}
	in.mayDiscard(p)
}

// replace replaces the service's partition with a backup, or with an empty one if there is none.
func (in *incidents) replace(p *proc, to *agentHost, backup []string) error {
	req := &planev1.ReplacePartitionRequest{Topic: "t", NodeId: string(to.id), Fresh: len(backup) == 0, Confirmed: true}
	if !req.Fresh {
		req.Directory = in.newDirectory(to, backup)
	}
	what := fmt.Sprintf("replace on %s with %d keys", to.id, len(backup))
	err := in.do(p, what, func(ctx context.Context, c *leading.Controller) error {
		return errorOf(c.Directories.ReplacePartition(ctx, req))
	})
	if err != nil && !req.Fresh {
		_ = os.RemoveAll(req.Directory) // or it would count as a copy
	}
	return err
}

// returnTo follows the advice to serve a kept copy again. A service's histories cannot be merged, so the operator first
// exports the records that the owner serves and that copy lacks.
func (in *incidents) returnTo(p *proc, holder *agentHost, dir string) error {
	owner, exported := in.anyOwner(), keySet{}
	if at := owner.service.parts["t/0"]; at != nil && at.file != nil {
		in.check(findServiceKeys(at.file.Name(), exported))
	}
	for _, key := range in.keysIn(dir) {
		delete(exported, key)
	}
	if owner != holder {
		in.powerOff(p, owner)
		defer owner.start()
	} else {
		owner.service.end()
		owner.directories.Look()
	}
	req := &planev1.ReplacePartitionRequest{Topic: "t", NodeId: string(holder.id), Directory: dir, Confirmed: true}
	replace := func(ctx context.Context, c *leading.Controller) error {
		return errorOf(c.Directories.ReplacePartition(ctx, req))
	}
	err := in.do(p, "return to "+dir, replace)
	if err != nil && strings.Contains(err.Error(), "cp -a") { // the refusal's own advice
		req.Directory = in.newDirectory(holder, in.keysIn(dir))
		err = in.do(p, "return to a copy of "+dir, replace)
	}
	if err != nil {
		return err
	}
	in.covered["advised store replace"]++
	maps.DeleteFunc(in.acked, func(key string, _ bool) bool { return exported[key] })
	// The kept copy becomes the new one, which is no deletion.
	maps.DeleteFunc(in.lastUsed, func(k heldCopy, _ time.Duration) bool { return k.node == holder.id })
	return nil
}

func (in *incidents) keysIn(dir string) []string {
	keys, err := readKeys(dir)
	in.check(err)
	return keys
}

func (in *incidents) adoptDirectory(p *proc, topic string, h *agentHost, dir string) error {
	return in.do(p, "adopt "+dir, func(ctx context.Context, c *leading.Controller) error {
		return errorOf(c.Directories.AdoptDirectory(ctx, &planev1.AdoptDirectoryRequest{
			Topic: topic, Store: filesStore, NodeId: string(h.id), Directory: dir, Start: true,
		}))
	})
}

// heldCopy identifies a copy of the service.
type heldCopy struct {
	node     cluster.NodeID
	identity uint64
}

// evictionLag is how long after the disk has emptied an eviction may complete: one check, a read of the move and the
// owner's confirmation.
const evictionLag = heartbeatEvery + 4*callTimeout

// watchHolds checks that a copy of adopted data outlives its last use by reclaim_adopted_after, unless its disk is
// nearly full or the operator discards it (I9).
func (in *incidents) watchHolds(p *proc) {
	for in.services {
		p.sleep(200 * time.Millisecond)
		for _, a := range in.assignments() {
			for _, h := range in.hosts {
				if h.up() {
					in.checkHolds(h, a)
				}
			}
		}
	}
}

func (in *incidents) checkHolds(h *agentHost, a cluster.Assignment) {
	w, present := in.w, map[heldCopy]bool{}
	for _, c := range h.copiesOf(a.Partition) {
		k := heldCopy{h.id, uint64(c.Identity)}
		if present[k] = true; c.Open && a.Owner == h.id {
			in.lastUsed[k] = w.now
		}
	}
	for k, used := range in.lastUsed {
		if k.node != h.id || present[k] {
			continue
		}
		delete(in.lastUsed, k)
		switch age := w.now - used; {
		case in.discarded[k]:
		case age >= in.settings.ReclaimAdoptedAfter-time.Second:
			in.covered["hold expired"]++
		case h.fullUntil > 0 && w.now < h.fullUntil+evictionLag:
			in.covered["hold evicted"]++
		default:
			w.violated("I9", "%s deletes copy %d of adopted data after %s; reclaim_adopted_after is %s",
				h.id, k.identity, age, in.settings.ReclaimAdoptedAfter)
		}
	}
}
