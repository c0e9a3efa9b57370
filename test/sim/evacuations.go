package sim

import (
	"context"
	"fmt"
	"time"

	leading "github.com/naradctl/naradctl-plane/controller"
	"github.com/naradctl/naradctl-plane/internal/cluster"
	planev1 "github.com/naradctl/naradctl-plane/proto/naradplane/v1"
)

// evacuates selects the seeds with evacuations. They have no placement rules or manual cutovers, which may keep a
// partition from returning.
func (w *World) evacuates() bool { return w.Seed%5 < 2 && w.Seed%rulesEvery != 0 }

// rebootHosts evacuates one node after another, restarts it if it becomes safe to stop in time, and ends its
// maintenance.
func (o *operator) rebootHosts(p *proc) {
	w := o.w
	for ; !w.faultsOver; p.sleep(w.between(time.Second, 6*time.Second)) {
		n := pick(w, w.nodes)
		w.log("operator: evacuate %s", n.id)
		_ = o.onLeader(p, func(ctx context.Context, c *leading.Controller) error {
			_, err := c.Nodes.Evacuate(ctx, &planev1.EvacuateRequest{Id: string(n.id)})
			return err
		})
		for end := w.now + w.between(0, 25*time.Second); w.now < end && !w.faultsOver; p.sleep(300 * time.Millisecond) {
			if o.safeToStop(p, n) && !w.faultsOver {
				w.reboots++
				o.crashAndRestart(n)
				break
			}
		}
		if w.writesOffHosts() && !w.faultsOver && w.rng.IntN(2) == 0 {
			o.writeOff(p, n.id)
		}
		o.endMaintenance(p, n.id, w.rng.IntN(6) == 0)
	}
}

// writesOffHosts selects the seeds with evacuations in which a decommission may replace an evacuation.
func (w *World) writesOffHosts() bool { return w.Seed%10 == 1 }

// writeOff decommissions a node during its maintenance, and may cancel that.
func (o *operator) writeOff(p *proc, id cluster.NodeID) {
	w := o.w
	o.drain(p, id, true)
	if p.sleep(w.between(0, 5*time.Second)); w.rng.IntN(2) == 0 {
		o.drain(p, id, false)
	}
}

// safeToStop asks the leader, and compares its answer with the node's real state.
func (o *operator) safeToStop(p *proc, n *node) bool {
	w := o.w
	var member *planev1.Member
	_ = o.onLeader(p, func(ctx context.Context, c *leading.Controller) error {
		res, err := c.Nodes.GetMember(ctx, &planev1.GetMemberRequest{Id: string(n.id)})
		member = res.GetMember()
		return err
	})
	current := uint64(w.truth.view.Nodes[n.id].DrainRevision) == member.GetNode().GetDrainRevision()
	if member.GetEvacuation() != planev1.EvacuationState_EVACUATION_STATE_SAFE_TO_STOP || !current || !n.up() {
		return false
	}
	// A failed start or a loss may give a partition back to the node at any time.
	for _, a := range w.truth.view.Owned(n.id) {
		if !a.Failed() && a.Fresh == 0 {
			w.violated("evacuation", "%s is called safe to stop, but owns %s", n.id, a.Partition)
		}
	}
	if n.acceptsProduce() == nil && len(w.truth.view.Owned(n.id)) == 0 && n.synced {
		w.violated("evacuation", "%s is called safe to stop, but accepts records", n.id)
	}
	return true
}

func (o *operator) endMaintenance(p *proc, id cluster.NodeID, noReturn bool) {
	o.w.log("operator: end the maintenance of %s, no return %t", id, noReturn)
	_ = o.retryOnLeader(p, func(ctx context.Context, c *leading.Controller) error {
		_, err := c.Nodes.SetMaintenance(ctx, &planev1.SetMaintenanceRequest{Id: string(id), NoReturn: noReturn})
		return err
	})
}

// notReturned describes a partition that could return to its home and has not, or returns "".
func (w *World) notReturned(a cluster.Assignment) string {
	if a.Home == "" || w.lost(a.Home) || a.Failed() || w.truth.view.Nodes[a.Home].Maintenance {
		return ""
	}
	return fmt.Sprintf("%s has not returned from %s to %s", a.Partition, a.Owner, a.Home)
}
