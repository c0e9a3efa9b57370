package etcdraft

import (
	"go.uber.org/zap"

	"github.com/naradctl/naradctl-plane/consensus"
)

// lingerElections bounds, in election time-outs, how long a removed member waits for the others.
const lingerElections = 5

// removal is the shutdown state of a member that has applied its own removal. The others may not know yet that the
// entry is committed, and may need this member's vote to elect a leader. It therefore keeps running until a quorum of
// them confirms the removal.
type removal struct {
	deadline  uint64
	rest      *membership
	confirmed map[consensus.ID]bool
}

// checkOwnRemoval begins the shutdown if this member has been removed from the configuration.
func (b *Backend) checkOwnRemoval() {
	ms := b.driver.members.Load()
	if !ms.removed[b.self] || b.loop.removal != nil {
		return
	}
	b.loop.removal = &removal{b.loop.ticks + lingerElections*uint64(b.cfg.ElectionTicks), ms, map[consensus.ID]bool{}}
	b.log.Warn("this member was removed; it stops once a quorum has confirmed the removal",
		zap.Uint64("id", uint64(b.self)))
	b.transport.ping()
}

func (b *Backend) tickRemoval() {
	r := b.loop.removal
	if r == nil {
		return
	}
	if b.loop.ticks >= r.deadline {
		b.End(removedError(b.cfg.Name, b.self))
		return
	}
	b.transport.ping()
}

// toldRemoved handles a peer's report that this member was removed. The report is final, because a peer sends it only
// after applying the removal.
func (b *Backend) toldRemoved(by consensus.ID) {
	r := b.loop.removal
	if r == nil {
		// The removal never reached this member, so it was committed without it.
		b.End(removedError(b.cfg.Name, b.self))
		return
	}
	if r.rest.isVoter(by) {
		r.confirmed[by] = true
	}
	if len(r.confirmed) > len(r.rest.conf().GetVoters())/2 {
		b.End(removedError(b.cfg.Name, b.self))
	}
}
