package etcd

import (
	"context"
	"fmt"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
	"go.uber.org/zap"

	"github.com/naradctl/naradctl-plane/consensus"
	"github.com/naradctl/naradctl-plane/internal/backoff"
)

const (
	// reportEvery is how often a controller reports its applied index, and how often the leader checks for absent
	// controllers.
	reportEvery = 2 * time.Second
	// forgetAfter is how long a controller may be down before its record is deleted. It registers again if it returns.
	forgetAfter = 24 * time.Hour
)

// runReports periodically saves the checkpoint and publishes this controller's applied index.
func (b *Backend) runReports() error {
	for backoff.Sleep(b.Stopping, reportEvery) {
		b.saveCheckpoint()
		// Flush regularly, so that a restart replays little of the log.
		if b.sm.AppliedIndex()-b.sm.DurableIndex() >= b.cfg.SnapshotEntries {
			if err := b.sm.Flush(); err != nil {
				return fmt.Errorf("flush the state: %w", err)
			}
		}
		b.mu.Lock()
		c, ok := b.mu.view.controllers[b.cfg.Name]
		applied, slow := b.mu.applied, b.mu.storage.Slow()
		b.mu.Unlock()
		if ok && (applied != c.Applied || slow != c.Slow) {
			c.Applied, c.Slow = applied, slow
			_ = b.updateRecord(c) // a failed write is retried in the next round
		}
	}
	return nil
}

// updateRecord replaces this controller's record. A deleted record is left for the next session to recreate.
func (b *Backend) updateRecord(c controllerRecord) error {
	key := b.keys.controllers() + b.cfg.Name
	exists := []clientv3.Cmp{clientv3.Compare(clientv3.CreateRevision(key), ">", 0)}
	return b.commit(b.Stopping, exists, clientv3.OpPut(key, marshal(c)))
}

// runForget deletes the records of controllers that have been down for forgetAfter.
func (t *term) runForget(ctx context.Context) {
	b, away := t.b, map[string]time.Time{} // when each was first seen down
	for backoff.Sleep(ctx, reportEvery) {
		var gone []string
		b.mu.Lock()
		for name, c := range b.mu.view.controllers {
			since, known := away[name]
			switch {
			case b.mu.view.lives(consensus.ID(c.ID)):
				delete(away, name)
			case !known:
				away[name] = b.now()
			case b.now().Sub(since) > forgetAfter:
				gone = append(gone, name)
			}
		}
		b.mu.Unlock()
		for _, name := range gone {
			if t.fenced(ctx, clientv3.OpDelete(b.keys.controllers()+name)) == nil {
				b.log.Info("removed the record of a controller that has been down for a day",
					zap.String("controller", name))
				delete(away, name)
			}
		}
	}
}
