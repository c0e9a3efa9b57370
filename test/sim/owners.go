package sim

import (
	"fmt"
	"net/http"
	"net/http/httptest"
	"slices"

	"google.golang.org/protobuf/proto"

	"github.com/naradctl/naradctl-plane/internal/cluster"
	"github.com/naradctl/naradctl-plane/internal/health"
	"github.com/naradctl/naradctl-plane/internal/rpc/wire"
	nodev1 "github.com/naradctl/naradctl-plane/proto/naradnode/v1"
	planev1 "github.com/naradctl/naradctl-plane/proto/naradplane/v1"
	"github.com/naradctl/naradctl-plane/transfer"
	"github.com/naradctl/naradctl-plane/transfer/store"
)

// health returns the health report of a heartbeat: the damage that the log store has found. The controllers thus never
// learn of an owner's missing directory, and learn of its death late. Only its confirmation keeps an old copy then.
func (n *node) health() *planev1.HealthReport {
	report := &planev1.HealthReport{Checked: uint32(len(n.view.Owned(n.id)))}
	for _, found := range n.store.Problems() {
		if found.Cause == health.Damaged && n.view.Assignments[found.Partition].Owner == n.id {
			report.Problems = append(report.Problems,
				&planev1.HealthProblem{Partition: wire.PartitionToProto(found.Partition), Cause: string(found.Cause)})
		}
	}
	if cause := n.w.lasting.diskProblem(n); cause != "" {
		report.Problems = append(report.Problems, &planev1.HealthProblem{Cause: string(cause)})
	}
	return report
}

// noteFreezeResult records whether a destination has learned that its copy is not the last one: the source has the
// original, or has deleted it with its topic, which is known not to be adopted. res is nil if the request timed out.
func (n *node) noteFreezeResult(request []byte, res *httptest.ResponseRecorder) {
	w, req := n.w, &nodev1.GetFreezeResultRequest{}
	if err := proto.Unmarshal(request, req); err != nil {
		w.violated("I9", "decode a request: %v", err)
	}
	ref := req.GetMove()
	p := cluster.PartitionID{Topic: cluster.TopicID(ref.GetTopicId()), Index: ref.GetIndex()}
	rescued := func(c store.Copy) bool { return c.Rescued != "" && uint64(c.Identity) == ref.GetMoveId() }
	if !slices.ContainsFunc(n.copiesOf(p), rescued) {
		move := cluster.MoveID(ref.GetMoveId())
		deleted := w.ledger.deleted[p.Topic] && w.originKnown[move]
		w.reassured[move] = res != nil && (res.Code == http.StatusOK || res.Code == http.StatusNotFound && deleted)
	}
}

// forgetFreezeResults reflects that an agent keeps those answers only in memory.
func (n *node) forgetFreezeResults() {
	copies, _ := n.all.Copies() // an unlisted copy only keeps the stricter expectation
	for _, c := range copies {
		if c.Place == store.Staged {
			delete(n.w.reassured, cluster.MoveID(c.Identity))
		}
	}
}

// mayBeLast reports whether a rescued copy rightly outlives its topic: the partition was recreated since its move
// began, or the last question about the original got no such answer.
func (w *World) mayBeLast(c store.Copy) bool {
	recreated := w.truth.recreatedAt[c.Partition] > cluster.Revision(c.Identity)
	return c.Rescued != "" && (recreated || !w.reassured[cluster.MoveID(c.Identity)])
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
		drain := n.view.Nodes[n.id].DrainRevision
		n.reclaimer.Recheck(p.ctx(), n.drained())
		n.ownersAskedIn = drain
	}
}
