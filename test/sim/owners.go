package sim

import (
	"fmt"
	"slices"

	"github.com/naradctl/naradctl-plane/internal/cluster"
	"github.com/naradctl/naradctl-plane/internal/health"
	"github.com/naradctl/naradctl-plane/transfer"
	"github.com/naradctl/naradctl-plane/transfer/store"
)

// Simulated heartbeats carry no health report, so the controllers do not learn of an owner's lost or damaged files, and
// learn of its death late. Only the owner's confirmation keeps the source's copy then.

// damageBlocksMove stands in for the health report in one case: the owner has found damage while its partition is
// moving. A move back to the old copy's node postpones the reclaim, so no confirmation would start the repair.
func (w *World) damageBlocksMove(p cluster.PartitionID) bool {
	a := w.truth.view.Assignments[p]
	owner := w.node(a.Owner)
	return a.Moving() && owner != nil && owner.up() && slices.ContainsFunc(owner.store.Problems(),
		func(found health.Problem) bool { return found.Partition == p && found.Cause == health.Damaged })
}

// ownerFailure identifies the current failure of a partition's owner. It is empty if the owner runs and has its files.
func (w *World) ownerFailure(p cluster.PartitionID) string {
	a, ok := w.truth.view.Assignments[p]
	owner := w.node(a.Owner)
	switch {
	case !ok || owner == nil:
		return ""
	case !owner.up():
		return fmt.Sprintf("owner %s of epoch %d is down since incarnation %d", owner.id, a.OwnerEpoch, owner.inc)
	case owner.misplaced != nil && *owner.misplaced == p:
		return fmt.Sprintf("owner %s of epoch %d has no directory in incarnation %d", owner.id, a.OwnerEpoch, owner.inc)
	}
	return ""
}

// checkOwnerConfirmed checks that a reclaim deletes nothing if the owner has been failing since its step began (I9).
func (w *World) checkOwnerConfirmed(n *node, p cluster.PartitionID) {
	if before := n.failingOwners[p]; before != "" && before == w.ownerFailure(p) {
		w.violated("I9", "%s deletes its copy of %s, although %s", n.id, p, before)
	}
}

// mayDamageAudited occasionally flips a bit in a sealed segment of the owner after the move's audit has passed. As with
// mayDamageStaged, only runs with three nodes do so.
func (o *operator) mayDamageAudited(source *node, m transfer.Marker) {
	w, p := o.w, m.Partition
	a := w.truth.view.Assignments[p]
	owner := w.node(a.Owner)
	// A source that is leaving or was removed may already have asked the owner for the last time.
	record, member := w.truth.view.Nodes[source.id]
	if !o.faults || len(w.nodes) != 3 || !m.Audit.Passed() || w.inDirectory(p) || a.Owner != m.Destination ||
		a.Moving() || !owner.up() || !member || record.Draining || !source.holds(m) || !w.chance(5) {
		return
	}
	segments := segmentsIn(owner.mem, activeDir(p))
	if len(segments) < 2 {
		return
	}
	i := w.rng.IntN(len(segments) - 1)
	records := cluster.OffsetRange{From: baseOffset(segments[i]), To: baseOffset(segments[i+1])}
	if records.To > m.FrozenHWM || w.ledger.wasDamaged(p, records.From) {
		return
	}
	w.log("%s of %s is damaged on %s after its audit", segments[i], p, owner.id)
	if err := w.flipBit(owner.mem, activeDir(p)+"/"+segments[i]); err != nil {
		w.violated("I2", "damage an audited segment: %v", err)
	}
	w.damages++
	w.ledger.damaged[p] = append(w.ledger.damaged[p], records)
}

// holds reports whether the node still has a marker's copy.
func (n *node) holds(m transfer.Marker) bool {
	return slices.ContainsFunc(n.copiesOf(m.Partition), func(c store.Copy) bool { return c.Identity == m.Identity })
}

// recheckOwners has the owners confirm their copies before the node leaves, as the agent does.
func (n *node) recheckOwners(p *proc) {
	for {
		p.sleep(heartbeatEvery)
		n.reclaimer.Recheck(p.ctx(), n.drained())
	}
}
