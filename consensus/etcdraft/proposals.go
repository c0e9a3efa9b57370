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

// offered are the proposals that the loop takes. While the leader syncs an append of its own they go on waiting: what
// comes within one sync shares the next message to each member and the next sync, at all of them.
func (b *Backend) offered() <-chan *proposal {
	if b.loop.appending > 0 && b.driver.leads() {
		return nil
	}
	return b.proposals.Offered
}

// propose hands raft a proposal and all that are offered with it.
func (b *Backend) propose(first *proposal) {
	ps := backend.Waiting(first, b.proposals.Offered)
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

// expect gives a proposal the id of its entry.
func (b *Backend) expect(p *proposal, nonce uint64) ProposalID {
	b.loop.seq++
	id := ProposalID{Nonce: nonce, Seq: b.loop.seq}
	b.proposals.Expect(p, id, b.driver.Status().GetTerm())
	return id
}
