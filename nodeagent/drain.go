package nodeagent

import (
	"context"
	"time"

	"github.com/cockroachdb/pebble/v2"
	"go.uber.org/zap"

	"github.com/naradctl/naradctl-plane/internal/cluster"
)

// leaving reports whether this node is being decommissioned and owns nothing.
func (a *Agent) leaving() bool {
	a.mu.Lock()
	defer a.mu.Unlock()
	return a.drainedLocked() && !a.mu.self.Evacuating
}

// evacuating reports whether this node's drain, if it has one, is part of a maintenance.
func (a *Agent) evacuating() bool {
	a.mu.Lock()
	defer a.mu.Unlock()
	return a.mu.self.Evacuating
}

func (a *Agent) drainedLocked() bool { return a.mu.synced && a.lastSeenDrainedLocked() }

// lastSeenDrained reports whether this node is draining and owns nothing. It also trusts the cached view.
func (a *Agent) lastSeenDrained() bool {
	a.mu.Lock()
	defer a.mu.Unlock()
	return a.lastSeenDrainedLocked()
}

func (a *Agent) lastSeenDrainedLocked() bool {
	if !a.mu.self.Draining {
		return false
	}
	for _, as := range a.mu.view.Assignments {
		if as.Owner == a.cfg.NodeID {
			return false
		}
	}
	return true
}

// observeDrainLocked starts the last steps of a drain as soon as the last partition is open on its new owner. Each
// wakes the next: recheckOwners asks the owners, checkPartitions records the drain, and a heartbeat reports it. At the
// flip they could not finish yet, and would only compete with the end of the freeze.
func (a *Agent) observeDrainLocked() {
	drained := a.drainedLocked() && (a.mu.drained || !a.awaitsOpenLocked())
	if drained && !a.mu.drained {
		a.recheckPause.Wake()
		a.checkPause.Wake()
	}
	a.mu.drained = drained
}

// awaitsOpenLocked reports whether a partition that has left this node is not open on its new owner yet.
func (a *Agent) awaitsOpenLocked() bool {
	for _, outcomes := range a.mu.view.Outcomes {
		for _, o := range outcomes {
			if o.Source == a.cfg.NodeID && o.Kind == cluster.OutcomeFlipped && !o.Opened {
				return true
			}
		}
	}
	return false
}

// ownersAsked reports whether a drain needs no further confirmation of the new owners.
func (a *Agent) ownersAsked() bool { return a.evacuating() || a.reclaimer.MayLeave() }

// checkInterval returns the pause of checkPartitions. It is short while the last produce requests delay a drain.
func (a *Agent) checkInterval() time.Duration {
	if since, due := a.refusing.due(); due && time.Since(since) < ingressGrace && a.lastSeenDrained() {
		return a.cfg.HeartbeatInterval / 10
	}
	return a.cfg.HeartbeatInterval
}

// ingressClosed reports whether the node may be removed or stopped once its queue is empty, and for which drain.
func (a *Agent) ingressClosed() (closed bool, drain cluster.Revision) {
	refused := a.AcceptsProduce() != nil
	a.mu.Lock()
	defer a.mu.Unlock()
	drain = a.mu.self.DrainRevision
	return a.refusing.observe(refused, drain, time.Now()), drain
}

// recheckOwners has the owners confirm their copies while this node is about to leave, until ctx ends.
func (a *Agent) recheckOwners(ctx context.Context) {
	for {
		began, leaving, pause := time.Now(), a.leaving(), a.cfg.HeartbeatInterval
		asked := a.reclaimer.MayLeave()
		a.reclaimer.Recheck(ctx, leaving)
		switch {
		case leaving && !a.reclaimer.MayLeave():
			pause /= 10 // the drain waits for this
		case leaving && !asked:
			a.checkPause.Wake()
		}
		// The pause grows with the number of copies, but an owner that hangs must not lengthen it indefinitely.
		if !a.recheckPause.Sleep(ctx, max(pause, min(time.Since(began), 10*time.Second))) {
			return
		}
	}
}

// recordDrain fsyncs the drained view and the empty ingress queue. This must precede the node's removal: a removed
// node loses access to the controllers, so after a crash only its own disk can tell it that it has left.
//
// measured is when the latest measurement began. One from before the refusal may lack the last moves' old copies.
func (a *Agent) recordDrain(measured time.Time) {
	since, due := a.refusing.due()
	if !due || measured.Before(since) {
		return
	}
	a.mu.Lock()
	if _, member := a.mu.view.Nodes[a.cfg.NodeID]; !member || !a.drainedLocked() {
		a.mu.Unlock()
		return
	}
	cached := newCachedView(a.mu.view, a.cfg.NodeID)
	a.mu.Unlock()
	if a.accepting(since) || a.queued() > 0 { // in this order, because a request queues its records before it ends
		return
	}
	if err := a.db.saveCachedView(cached, pebble.Sync); err != nil {
		a.log.Warn("cannot record the end of the drain", zap.Error(err))
		return
	}
	a.refusing.markRecorded(since)
}

// accepting reports whether a request that was admitted before a refusal may still queue records.
func (a *Agent) accepting(refusedSince time.Time) bool {
	if ingress := a.planeAbilities.Ingress; ingress != nil {
		return ingress.Accepting()
	}
	return time.Since(refusedSince) < ingressGrace
}

// queued returns the number of records in the ingress queue.
func (a *Agent) queued() uint64 {
	if a.plane.Ingress == nil {
		return 0
	}
	n, _ := a.plane.Ingress.Depth()
	return n
}
