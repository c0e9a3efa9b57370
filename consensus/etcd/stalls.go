package etcd

import (
	"context"
	"time"

	"go.uber.org/zap"

	"github.com/naradctl/naradctl-plane/consensus"
	"github.com/naradctl/naradctl-plane/internal/backoff"
)

// A lease lasts three election timeouts, so the limits of package stall mean the same time as they do with Raft.
const (
	electionTicks = 10
	leaseTicks    = 3 * electionTicks
)

// noteReceived records that the entries up to index are ready to be applied. Entries that have not arrived do not
// count, because a hung etcd member is no fault of this controller, and the watch moves to another member.
func (b *Backend) noteReceived(index uint64) {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.mu.received = max(b.mu.received, index)
}

// runStalls transfers leadership if this controller stops applying the log. Renewing the lease needs no disk, so the
// controller would otherwise lead forever. The controller rejoins the election at the end of the queue, and passes
// leadership on immediately if its turn comes while it is still stalled.
func (b *Backend) runStalls() error {
	var applied uint64
	var waited, deposedFor int // in ticks
	for backoff.Sleep(b.Stopping, max(time.Millisecond, b.cfg.LeaseTTL/leaseTicks)) {
		b.mu.Lock()
		if b.mu.applied != applied || b.mu.applied >= b.mu.received {
			applied, waited = b.mu.applied, 0
		} else if b.now().Sub(b.mu.heard) < b.cfg.LeaseTTL/2 { // an outage of etcd is not this controller's fault
			waited++
		}
		b.mu.storage.Tick(waited, b.mu.received)
		storage := b.mu.storage
		own, registered := b.mu.view.controllers[b.cfg.Name]
		b.mu.Unlock()

		_, leads := b.leads()
		if deposedFor++; leads {
			deposedFor = 0
		}
		switch {
		case leads && storage.ShouldHandOver():
			b.handOver(storage.RequiredIndex())
		case storage.Stalled() && deposedFor >= electionTicks:
			// The delay lets a controller that has forwarded a request repeat it at the new leader first.
			b.proposals.Fail(consensus.ErrOutcomeUnknown, nil)
		}
		// runReports cannot publish a stall, because it writes to the disk. The next tick retries a failed update.
		if registered && own.Stalled != storage.Stalled() {
			own.Stalled = storage.Stalled()
			_ = b.updateRecord(own)
		}
	}
	return nil
}

// handOver transfers leadership to a healthy controller that has applied the log up to index, if there is one.
func (b *Backend) handOver(index uint64) {
	b.mu.Lock()
	successor := b.mu.view.successor(b.mu.self, index)
	b.mu.Unlock()
	if successor == 0 {
		return
	}
	ctx, cancel := context.WithTimeout(b.Stopping, attemptTimeout)
	defer cancel()
	err := b.TransferLeadership(ctx, successor)
	// Log only afterwards, because the log file may be on the hung disk.
	b.log.Warn("transferring leadership, because this controller has stopped applying the log",
		zap.Uint64("to", uint64(successor)), zap.Error(err))
}

// successor returns the most up-to-date other controller that runs, is not slow, and has applied the log up to index.
// It returns zero if there is none.
func (v view) successor(self consensus.ID, index uint64) (best consensus.ID) {
	for _, c := range v.controllers {
		if id := consensus.ID(c.ID); id != self && v.lives(id) && !c.Slow && !c.Stalled && c.Applied >= index {
			best, index = id, c.Applied
		}
	}
	return best
}
