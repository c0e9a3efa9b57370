package sim

import (
	"context"
	"fmt"
	"slices"
	"time"

	leading "github.com/naradctl/naradctl-plane/controller"
	"github.com/naradctl/naradctl-plane/internal/cluster"
	"github.com/naradctl/naradctl-plane/nodeagent/partitionlog"
	nodev1 "github.com/naradctl/naradctl-plane/proto/naradnode/v1"
	storagev1 "github.com/naradctl/naradctl-plane/proto/naradplane/storage/v1"
	planev1 "github.com/naradctl/naradctl-plane/proto/naradplane/v1"
	"github.com/naradctl/naradctl-plane/transfer/store"
)

// forget removes a node that was lost with its disk, so that its partitions are recreated elsewhere. Moves that might
// still save data are given some time and then cancelled.
func (o *operator) forget(p *proc, id cluster.NodeID) {
	w := o.w
	p.sleep(w.between(w.deadAfter, 3*w.deadAfter))
	w.log("operator: forget %s", id)
	for try := 0; ; try++ {
		err := o.onLeader(p, func(ctx context.Context, c *leading.Controller) error {
			_, err := c.Nodes.ForgetMember(ctx, &planev1.ForgetMemberRequest{Id: string(id), AcceptLoss: true})
			return err
		})
		if _, member := w.truth.view.Nodes[id]; !member {
			o.forgets = false
			p.sleep(w.between(0, 3*time.Second))
			o.fillAny(p)
			return
		}
		if try > 20 && cluster.ReasonOf(err) == cluster.ReasonBlocked {
			for _, q := range w.partitions() {
				if a := w.truth.view.Assignments[q]; a.Owner == id && a.Moving() {
					w.cutovers.cancelled[moveKey{q, a.MoveID}] = true
					_, _ = o.at.command(p, &storagev1.CancelMove{Partition: refOf(q), MoveId: uint64(a.MoveID)})
				}
			}
		}
		p.sleep(w.between(200*time.Millisecond, time.Second))
	}
}

// recreated updates the oracles when a forgotten node's partition is recreated on another owner.
func (w *World) recreated(a cluster.Assignment) {
	w.log("%s begins anew on %s", a.Partition, a.Owner)
	delete(w.stored, a.Partition)
	w.truth.recreatedAt[a.Partition] = cluster.Revision(a.Fresh)
	w.lineage.diverged(moveKey{a.Partition, cluster.MoveID(a.Fresh)}, 0)
	w.ledger.recreated(a.Partition)
}

// fillTopic starts restoring the lost records of child's parent, as "topic fill" does. It reports whether all
// partitions are complete.
func (o *operator) fillTopic(p *proc, child cluster.Topic) (done bool) {
	w, done := o.w, true
	for i := range child.Partitions {
		q := cluster.PartitionID{Topic: child.Parent, Index: i}
		to := w.node(w.truth.owner(q))
		if to == nil || to.lost || w.lost(w.truth.owner(cluster.PartitionID{Topic: child.ID, Index: i})) {
			continue
		}
		// Until a replacement is open, its owner may answer for an older copy, which has lost nothing.
		a := w.truth.view.Assignments[q]
		done = done && (a.Fresh == 0 || a.Opened)
		all, ok := call(p, o.at.host, to.host, 3*callTimeout, func(reply func(bool)) {
			if to.up() {
				to.life.spawn(func(p *proc) {
					if err := to.plane.BeginFill(p.ctx(), q, child.ID, to.readBack(p, q)); err != nil {
						w.log("%s does not fill %s: %v", to.id, q, err)
						return
					}
					l, err := to.store.Log(q)
					if err != nil {
						return
					}
					f, restored, _ := l.Filling()
					w.log("%s fills %s by %v: %d are back", to.id, q, f, restored)
					reply(restored == uint64(f.Until-f.From))
				})
			}
		})
		done = done && ok && all
	}
	return done
}

// fillAny makes one attempt to fill every topic that has a follower.
func (o *operator) fillAny(p *proc) {
	for _, t := range o.w.topics() {
		if t.Follows && o.fills {
			o.fillTopic(p, t)
		}
	}
}

// fillAll fills every followed topic once the faults have ended. A deletion that was requested earlier may still take
// effect, so each attempt lists the topics again.
func (o *operator) fillAll(p *proc) {
	for o.forgets {
		p.sleep(time.Second)
	}
	for o.fills && slices.ContainsFunc(o.w.topics(), func(t cluster.Topic) bool {
		return t.Follows && !o.fillTopic(p, t)
	}) {
		p.sleep(500 * time.Millisecond)
	}
	o.filled = true
}

// restore continues the unfinished fills of this node's partitions.
func (n *node) restore(p *proc) {
	for {
		p.sleep(p.w.between(50*time.Millisecond, 500*time.Millisecond))
		for _, a := range n.view.Owned(n.id) {
			if l, err := n.store.Log(a.Partition); err == nil {
				if f, restored, ok := l.Filling(); ok && restored < uint64(f.Until-f.From) {
					if err := n.plane.Restore(p.ctx(), a.Partition, n.readBack(p, a.Partition)); err != nil {
						n.w.log("%s does not go on to fill %s: %v", n.id, a.Partition, err)
					}
				}
			}
		}
	}
}

// readBack returns a function that reads from a follower partition's owner, according to this node's routes.
func (n *node) readBack(
	p *proc, parent cluster.PartitionID,
) func(context.Context, cluster.PartitionID, *nodev1.ReadBackRequest) (*nodev1.ReadBackResponse, error) {
	return func(
		_ context.Context, child cluster.PartitionID, req *nodev1.ReadBackRequest,
	) (*nodev1.ReadBackResponse, error) {
		r, _ := n.router.Route(child)
		to := n.w.node(r.Owner)
		if to == nil {
			return nil, errUnknown
		}
		a, ok := call(p, n.host, to.host, callTimeout, func(reply func(*nodev1.ReadBackResponse)) {
			if to.up() {
				if a, err := to.plane.Follow().ReadBack(context.Background(), req); err == nil {
					reply(a)
				}
			}
		})
		if !ok {
			return nil, errUnknown
		}
		if len(a.GetRecords()) > 0 { // small batches let more events interleave
			a.Records = a.GetRecords()[:1+n.w.rng.IntN(min(len(a.GetRecords()), 4))]
		}
		n.w.lineage.back[parent] = returned{child: child, off: cluster.Offset(a.GetFrom())}
		return a, nil
	}
}

// returned identifies a restored record by its position in the follower.
type returned struct {
	child cluster.PartitionID
	off   cluster.Offset
	key   string
}

// AppendFill implements dataplane.Log.
func (l simLog) AppendFill(ctx context.Context, records []store.Record) error {
	g := l.n.w.lineage
	from := g.back[l.p]
	if g.filled[l.p] == nil {
		g.filled[l.p] = map[cluster.Offset]returned{}
	}
	for i, r := range records {
		i := cluster.Offset(i)
		g.filled[l.p][l.HWM()+i] = returned{from.child, from.off + i, string(r.Key)}
	}
	restoreSyncs := l.n.mayFailSyncs()
	err := l.Log.AppendFill(ctx, records)
	restoreSyncs()
	if err != nil {
		return err
	}
	first := l.HWM() - cluster.Offset(len(records))
	l.n.w.log("%s gets %d records of %s back from %d of %s on, as %d",
		l.n.id, len(records), l.p, from.off, from.child, first)
	if last, ok := g.filled[l.p][first-1]; ok && last.child == from.child && last.off >= from.off {
		g.w.violated("fill", "%s gets %d of %s back after %d", l.n.id, from.off, from.child, last.off)
	}
	for i, r := range records {
		off := cluster.Offset(i)
		if o := g.origin(from.child, from.off+off, string(r.Key)); g.kept(o) {
			g.w.violated("fill", "%s gets %s of %s back as %d, which it has at %d",
				l.n.id, r.Key, l.p, first+off, o.off)
		}
		l.n.w.ledger.appended(l.n, l.p, first+off, r)
	}
	g.returned += len(records)
	return nil
}

// origin returns the position in the parent that a follower's record was copied from.
func (g *lineage) origin(child cluster.PartitionID, off cluster.Offset, key string) (o origin) {
	for _, t := range g.from[child][off] {
		if t.key == key {
			o = t.origin
		}
	}
	return o
}

// kept reports whether a record survived its partition's only loss, a forced promotion or a lost disk. After a second
// loss it returns false, because any record may then be restored.
func (g *lineage) kept(o origin) bool {
	all := g.divergences[o.p]
	return len(all) == 1 && all[0].history > o.history && o.off < all[0].at
}

// restoredFrom returns the offsets in the parent's log whose records were restored from child.
func (g *lineage) restoredFrom(child cluster.PartitionID, n *node, parent cluster.PartitionID) map[cluster.Offset]bool {
	l, err := n.store.Log(parent)
	if g.filled[parent] == nil || err != nil {
		return nil
	}
	out := map[cluster.Offset]bool{}
	have := g.w.ledger.read(parent, l)
	for off, r := range g.filled[parent] {
		out[off] = r.child == child && (off < l.LogStart() || r.key == have[off])
	}
	return out
}

// unfilled describes a record that child has and its parent lacks, or returns "".
func (w *World) unfilled(child cluster.Topic) string {
	parent, have := w.truth.view.Topics[child.Parent], map[string]bool{}
	each := func(t cluster.Topic, fn func(p cluster.PartitionID, l *partitionlog.Log)) bool {
		for i := range t.Partitions {
			q := cluster.PartitionID{Topic: t.ID, Index: i}
			n := w.node(w.truth.owner(q))
			if n.lost {
				return false
			}
			if l, err := n.store.Log(q); err == nil {
				fn(q, l)
			}
		}
		return true
	}
	all := each(parent, func(q cluster.PartitionID, l *partitionlog.Log) {
		for _, id := range w.ledger.read(q, l) {
			have[id] = true
		}
	})
	if !all || w.truth.retention[parent.ID] > 0 {
		return ""
	}
	var why string
	each(child, func(q cluster.PartitionID, l *partitionlog.Log) {
		for from := l.LogStart(); from < l.HWM() && why == ""; from++ {
			if r, err := l.Read(from, 1, 1<<20); err == nil && len(r) > 0 && !have[string(r[0].Key)] {
				why = fmt.Sprintf("%s has %s at %d, which topic %d has lost and not got back",
					q, r[0].Key, from, parent.ID)
			}
		}
	})
	return why
}
