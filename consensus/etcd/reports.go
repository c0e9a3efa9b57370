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
	// reportEvery is how often a controller tells how far it has come, if it has, and the leader looks who is away.
	reportEvery = 2 * time.Second
	// forgetAfter is how long a controller may be away before its record goes. One that comes back is registered again.
	forgetAfter = 24 * time.Hour
)

// runReports tells the others how far this controller is.
func (b *Backend) runReports() error {
	key, told := b.keys.controllers()+b.cfg.Name, uint64(0)
	for backoff.Sleep(b.Stopping, reportEvery) {
		b.saveCheckpoint()
		// The state keeps up with the log, so that a start needs little of it.
		if b.sm.AppliedIndex()-b.sm.DurableIndex() >= b.cfg.SnapshotEntries {
			if err := b.sm.Flush(); err != nil {
				return fmt.Errorf("flush the state: %w", err)
			}
		}
		b.mu.Lock()
		c, ok := b.mu.view.controllers[b.cfg.Name]
		applied := b.mu.applied
		b.mu.Unlock()
		if ok && applied != told {
			c.Applied = applied
			// A failed one is repeated, and a record that is gone comes back with the next session.
			there := []clientv3.Cmp{clientv3.Compare(clientv3.CreateRevision(key), ">", 0)}
			if b.commit(b.Stopping, there, clientv3.OpPut(key, marshal(c))) == nil {
				told = applied
			}
		}
	}
	return nil
}

// runForget deletes the records of controllers that have been away for long.
func (t *term) runForget(ctx context.Context) {
	b, away := t.b, map[string]time.Time{} // since when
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
