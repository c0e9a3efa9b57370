package sim

import (
	"maps"
	"slices"
	"time"

	"github.com/naradctl/naradctl-plane/internal/cluster"
	"github.com/naradctl/naradctl-plane/internal/copies"
	"github.com/naradctl/naradctl-plane/internal/leaving"
	"github.com/naradctl/naradctl-plane/nodeagent"
	"github.com/naradctl/naradctl-plane/nodeagent/dataplane"
	planev1 "github.com/naradctl/naradctl-plane/proto/naradplane/v1"
	"github.com/naradctl/naradctl-plane/transfer/store"
)

// departureReport applies the agent's rule for leaving to this node.
func (n *node) departureReport(accepting bool) *planev1.DepartureReport {
	stored, err := n.all.Copies()
	if !n.drained() || !n.resumed || err != nil {
		return &planev1.DepartureReport{}
	}
	drain := n.view.Nodes[n.id].DrainRevision
	inv := leaving.Inventory{Accepting: accepting, OwnersAsked: n.ownersAskedIn == drain}
	for _, a := range n.view.Assignments {
		inv.Assigned = inv.Assigned || a.Target == n.id
	}
	for _, c := range stored {
		s := n.situation(c.Partition, nil)
		view := copies.View{
			Topic: copies.Unlisted, Service: copies.Known(s.Service), Busy: copies.Known(s.Busy),
			Assignment: s.Assignment, Outcomes: n.view.Outcomes[c.Partition],
		}
		if s.Topic {
			view.Topic = copies.Exists
		}
		facts, _ := n.moves.Source.Facts(n.reclaimer, c, view) // Report keeps a copy whose facts are incomplete
		inv.Copies = append(inv.Copies, leaving.Copy{Facts: facts, Verdict: copies.Report(facts)})
	}
	inv.Queued, _ = n.plane.Depth()
	return &planev1.DepartureReport{
		DrainRevision: uint64(drain), SeenRevision: uint64(n.view.Revision),
		NothingNeeded: len(leaving.Needs(inv)) == 0,
	}
}

// leave wipes a node's disks at the moment of its removal. The host later joins as a new node.
func (n *node) leave() {
	crashed := !n.up()
	if n.boot(); !n.up() { // the checks read the disks through the stores
		return
	}
	n.w.log("%s has left", n.id)
	n.w.checkLeft(n, crashed)
	n.life.end()
	n.fs.full = false
	n.shut()
	n.registered = false
	n.mem, n.dbmem, n.misplaced = emptyDisk(), emptyDisk(), nil
	n.evidence = evidence{}
	n.emptyFiles()
	n.w.after(n.w.between(time.Second, 5*time.Second), n.boot)
}

// downSince reports whether the node's agent has not run since a time.
func (n *node) downSince(t time.Duration) bool { return !n.up() && n.stoppedAt < t }

// checkLeft checks that the cluster needs nothing on a node that has just been removed (I11).
func (w *World) checkLeft(n *node, crashed bool) {
	stored, _ := n.all.Copies() // the heartbeats check this error
	for _, c := range stored {
		w.checkStillOnDisk(n, c)
		hasData := c.Place != store.Staged || !w.inDirectory(c.Partition) && c.Bytes > 0
		if owner := w.node(w.truth.owner(c.Partition)); hasData && owner != nil && owner.downSince(n.drainBegan) {
			w.checkOwnerIsNew(n, c.Partition, owner)
		}
	}
	// The queue does not sync its deletions, so a power cut after the node's statement can restore delivered records.
	if records, _ := n.plane.Depth(); records > 0 && !(crashed && w.queueIsDelivered(n)) {
		w.violated("I11", "%s has left with %d records in its queue", n.id, records)
	}
	for _, id := range slices.Sorted(maps.Keys(w.ledger.owed)) {
		if w.ledger.owed[id] == n.id && !w.ledger.deleted[w.ledger.topic[id]] {
			w.violated("I11", "%s has left; %s was for it to salvage", n.id, id)
			return
		}
	}
}

// queueIsDelivered reports whether an owner has acknowledged every record in a node's queue.
func (w *World) queueIsDelivered(n *node) bool {
	delivered := true
	err := dataplane.Queued(n.db.Pebble(), []byte(nodeagent.IngressPrefix),
		func(_ cluster.PartitionID, r store.Record) { delivered = delivered && w.ledger.inLog[string(r.Key)] })
	return err == nil && delivered
}

// checkOwnerIsNew is called if a partition's owner cannot have confirmed its copy to a node that has left. That is
// right only if the owner's flip was applied after its crash, and the previous owner has confirmed.
func (w *World) checkOwnerIsNew(n *node, p cluster.PartitionID, owner *node) {
	if w.truth.view.Assignments[p].Opened {
		w.violated("I11", "%s has left with a copy of %s, whose owner %s was down throughout the drain",
			n.id, p, owner.id)
	}
}
