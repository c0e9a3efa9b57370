package etcdraft

import (
	"context"

	"github.com/naradctl/naradctl-plane/consensus/backend"
)

type proposal = backend.Proposal[ProposalID]

// Propose implements consensus.Backend.
func (b *Backend) Propose(ctx context.Context, command []byte) (any, uint64, error) {
	return b.proposals.Propose(ctx, &b.Life, nil, command)
}

// offered returns the channel from which the loop takes proposals, or nil while the leader is syncing an append.
// Proposals that arrive during a sync thus share one message and one sync on every member.
func (b *Backend) offered() <-chan *proposal {
	if b.loop.appending > 0 && b.driver.leads() {
		return nil
	}
	return b.proposals.Offered
}

// propose passes first and all other waiting proposals to raft as one batch.
func (b *Backend) propose(first *proposal) {
	ps := backend.Admit(backend.Waiting(first, b.proposals.Offered), b.driver.Status().GetTerm())
	if len(ps) == 0 {
		return
	}
	batch := make([]Proposal, len(ps))
	for i, p := range ps {
		batch[i] = Proposal{ID: b.expect(p, b.nonce), Command: p.Command}
	}
	if err := b.driver.Propose(batch...); err != nil {
		for _, p := range ps {
			p.Settle(err)
		}
	}
}

// expect assigns p the next proposal ID, and registers p to receive the result of the entry with that ID.
func (b *Backend) expect(p *proposal, nonce uint64) ProposalID {
	b.loop.seq++
	id := ProposalID{Nonce: nonce, Seq: b.loop.seq}
	b.proposals.Expect(p, id, b.driver.Status().GetTerm())
	return id
}
