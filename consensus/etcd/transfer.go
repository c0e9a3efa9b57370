package etcd

import (
	"context"
	"fmt"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/naradctl/naradctl-plane/consensus"
	"github.com/naradctl/naradctl-plane/consensus/backend"
)

// maxAhead bounds the election keys that a transfer deletes. An etcd transaction allows at most 128 operations.
const maxAhead = 100

// TransferLeadership implements consensus.Backend. It deletes the election keys ahead of the successor's, and their
// controllers rejoin at the end of the queue.
func (b *Backend) TransferLeadership(ctx context.Context, to consensus.ID) error {
	if b.Stopping.Err() != nil {
		return consensus.ErrStopped
	}
	term, leads := b.leads()
	switch {
	case !leads:
		return consensus.ErrNotLeader
	case to == b.Status().Self:
		return nil
	}
	// Wait for the append in flight, so that the transfer does not fail it.
	select {
	case b.writing <- struct{}{}:
	case <-ctx.Done():
		return ctx.Err()
	case <-b.Stopping.Done():
		return consensus.ErrStopped
	}
	err := b.transferTo(ctx, term, to)
	<-b.writing
	if err != nil {
		return err
	}
	return backend.AwaitSuccessor(ctx, b, 3*b.cfg.LeaseTTL)
}

func (b *Backend) transferTo(ctx context.Context, term uint64, to consensus.ID) error {
	b.mu.Lock()
	self, v, head := b.mu.self, b.mu.view, b.mu.head
	own := b.keys.candidate(b.mu.lease.id)
	var successor candidate
	lag := uint64(0)
	for _, m := range v.list(self, head, head) {
		if m.Stalled {
			continue
		}
		for _, c := range v.candidates {
			if c.id == m.ID && m.ID != self && (to == 0 && (successor.id == 0 || m.Lag < lag) || to == m.ID) {
				successor, lag = c, m.Lag
			}
		}
	}
	ops := []clientv3.Op{clientv3.OpDelete(own)}
	for key, c := range v.candidates {
		if c.term < successor.term && key != own && len(ops) < maxAhead {
			ops = append(ops, clientv3.OpDelete(key))
		}
	}
	b.mu.Unlock()
	if successor.id == 0 {
		return fmt.Errorf("no other controller is running and applying the log: %w", consensus.ErrNotReady)
	}
	attempt, cancel := context.WithTimeout(ctx, attemptTimeout)
	defer cancel()
	resp, err := b.cli.Txn(attempt).If(
		clientv3.Compare(clientv3.CreateRevision(own), "=", int64(term)),
		clientv3.Compare(clientv3.CreateRevision(successor.key), "=", int64(successor.term)),
	).Then(ops...).Commit()
	switch {
	case err != nil:
		return fmt.Errorf("transfer leadership: %w", err)
	case !resp.Succeeded:
		return fmt.Errorf("the candidates changed concurrently: %w", consensus.ErrNotReady)
	}
	return nil
}
