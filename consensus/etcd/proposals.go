package etcd

import (
	"context"

	"github.com/naradctl/naradctl-plane/consensus"
	"github.com/naradctl/naradctl-plane/consensus/backend"
)

// entryID identifies a log entry.
type entryID struct{ term, index uint64 }

type proposal = backend.Proposal[entryID]

// Propose implements consensus.Backend.
func (b *Backend) Propose(ctx context.Context, command []byte) (any, uint64, error) {
	if _, leads := b.leads(); !leads && b.Stopping.Err() == nil {
		return nil, 0, consensus.ErrNotLeader
	}
	b.mu.Lock()
	over := b.mu.over
	b.mu.Unlock()
	return b.proposals.Propose(ctx, &b.Life, over, command)
}

// take waits for proposals and returns as many as fit one value, at least one.
func (t *term) take(ctx context.Context) (batch []*proposal, err error) {
	p := t.next
	if t.next = nil; p == nil {
		select {
		case p = <-t.b.proposals.Offered:
		case <-ctx.Done():
			return nil, ctx.Err()
		}
	}
	for size := 0; ; {
		if size += len(p.Command) + 10; len(batch) > 0 && size > maxValue {
			t.next = p
			return batch, nil
		}
		batch = append(batch, p)
		select {
		case p = <-t.b.proposals.Offered:
		default:
			return batch, nil
		}
	}
}
