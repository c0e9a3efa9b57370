package nodeagent

import (
	"context"
	"time"

	"github.com/cockroachdb/pebble/v2"
	"go.uber.org/zap"

	"github.com/naradctl/naradctl-plane/internal/backoff"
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
		a.reclaimer.Recheck(ctx, leaving)
		if leaving && !a.reclaimer.MayLeave() {
			pause /= 10 // the drain waits for this
		}
		// The pause grows with the number of copies, but an owner that hangs must not lengthen it indefinitely.
		if !backoff.Sleep(ctx, max(pause, min(time.Since(began), 10*time.Second))) {
			return
		}
	}
}

// recordDrain fsyncs the drained view and the empty ingress queue. This must precede the node's removal: a removed
// node loses access to the controllers, so after a crash only its own disk can tell it that it has left.
func (a *Agent) recordDrain() {
	since, due := a.refusing.due(time.Now())
	if !due {
		return
	}
	a.mu.Lock()
	if _, member := a.mu.view.Nodes[a.cfg.NodeID]; !member || !a.drainedLocked() {
		a.mu.Unlock()
		return
	}
	cached := newCachedView(a.mu.view, a.cfg.NodeID)
	a.mu.Unlock()
	if a.queued() > 0 {
		return
	}
	if err := a.db.saveCachedView(cached, pebble.Sync); err != nil {
		a.log.Warn("cannot record the end of the drain", zap.Error(err))
		return
	}
	a.refusing.markRecorded(since)
}

// queued returns the number of records in the ingress queue.
func (a *Agent) queued() uint64 {
	if a.plane.Ingress == nil {
		return 0
	}
	n, _ := a.plane.Ingress.Depth()
	return n
}
