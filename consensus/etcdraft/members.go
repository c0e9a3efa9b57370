package etcdraft

import (
	"context"
	"errors"
	"fmt"

	"go.etcd.io/raft/v3/raftpb"

	"github.com/naradctl/naradctl-plane/consensus"
	"github.com/naradctl/naradctl-plane/consensus/backend"
	"github.com/naradctl/naradctl-plane/internal/backoff"
)

// AddLearner implements consensus.Backend.
func (b *Backend) AddLearner(ctx context.Context, m consensus.Member) error {
	return b.change(ctx, func() (*raftpb.ConfChange, error) { return b.driver.LearnerChange(m) })
}

// Promote implements consensus.Backend.
func (b *Backend) Promote(ctx context.Context, id consensus.ID) error {
	return b.change(ctx, func() (*raftpb.ConfChange, error) { return b.driver.VoterChange(id, b.follows(uint64(id))) })
}

// Remove implements consensus.Backend.
func (b *Backend) Remove(ctx context.Context, id consensus.ID) error {
	return b.change(ctx, func() (*raftpb.ConfChange, error) { return b.driver.RemoveChange(id), nil })
}

// change proposes what decide returns, once no other change is pending. decide runs in the loop of a
// confirmed leader with everything applied; nil means that there is nothing to do.
func (b *Backend) change(ctx context.Context, decide func() (*raftpb.ConfChange, error)) error {
	if _, err := b.LeaderBarrier(ctx); err != nil {
		return err
	}
	for {
		err := b.ask(ctx, func(p *proposal) {
			if proposed, err := b.proposeChange(p, decide); err != nil || !proposed {
				p.Settle(err)
			}
		})
		if !errors.Is(err, errPending) {
			return err
		}
		if !backoff.Sleep(ctx, b.cfg.TickInterval) {
			return ctx.Err()
		}
	}
}

func (b *Backend) proposeChange(p *proposal, decide func() (*raftpb.ConfChange, error)) (proposed bool, err error) {
	if !b.driver.leads() {
		return false, consensus.ErrNotLeader
	}
	cc, err := decide()
	if cc == nil || err != nil {
		return false, err
	}
	// Asked here as well as at apply, to answer at once what can be.
	if err := b.driver.CheckChange(cc); err != nil {
		return false, err
	}
	// Configuration changes have no nonce; their number alone tells them apart.
	return true, b.driver.ProposeChange(b.expect(p, 0), cc)
}

// following is what the leader knows of how a member follows its log.
type following struct {
	// answered is the tick of its last answer, moved that of the last one by which it was up to date, or had come
	// nearer.
	answered, moved uint64
	match           uint64
}

// standsStill is after how many election time-outs a member that answers, and does not come nearer, no longer follows
// the log: its disk hangs, or is full.
const standsStill = 5

// follows says whether the leader can count on a member: it answers what it is sent, and takes the log. That a member
// is heard does not suffice. One that nobody reaches calls for elections.
func (b *Backend) follows(id uint64) bool {
	if id == uint64(b.self) {
		return true
	}
	election := uint64(b.cfg.ElectionTicks)
	f, ok := b.loop.following[id]
	return ok && b.loop.ticks-f.answered < election && b.loop.ticks-f.moved < standsStill*election
}

// answered takes note of a message that only a member sends which got one from this leader.
func (b *Backend) answered(m *raftpb.Message) {
	t := m.GetType()
	if t != raftpb.MsgAppResp && t != raftpb.MsgHeartbeatResp || m.GetTerm() != b.driver.Status().GetTerm() ||
		!b.driver.leads() {
		return
	}
	f := b.loop.following[m.GetFrom()]
	f.answered = b.loop.ticks
	b.loop.following[m.GetFrom()] = f
}

// tickFollowing sees who has come nearer.
func (b *Backend) tickFollowing() {
	for id, pr := range b.driver.progress() {
		if f := b.loop.following[id]; pr.Match != f.match || b.driver.lag(pr) == 0 {
			f.match, f.moved = pr.Match, b.loop.ticks
			b.loop.following[id] = f
		}
	}
}

// heardWithin says whether a member was heard of in the last so many ticks.
func (b *Backend) heardWithin(id, ticks uint64) bool {
	if id == uint64(b.self) {
		return true
	}
	heard, ok := b.loop.lastHeard[id]
	return ok && b.loop.ticks-heard < ticks
}

// TransferLeadership implements consensus.Backend.
func (b *Backend) TransferLeadership(ctx context.Context, to consensus.ID) error {
	target := uint64(to)
	if err := b.ask(ctx, func(p *proposal) {
		var err error
		if target, err = b.transferTarget(target); err == nil && target != uint64(b.self) {
			b.driver.TransferLeadership(consensus.ID(target))
		}
		p.Settle(err)
	}); err != nil || target == uint64(b.self) {
		return err
	}
	return backend.AwaitSuccessor(ctx, b, 2*b.cfg.electionTimeout())
}

// transferTarget picks or checks the voter to hand over to.
func (b *Backend) transferTarget(to uint64) (uint64, error) {
	if !b.driver.leads() {
		return 0, consensus.ErrNotLeader
	}
	ms, progress := b.driver.members.Load(), b.driver.progress()
	if to != 0 {
		if !ms.isVoter(consensus.ID(to)) {
			return 0, fmt.Errorf("member %d is not a voter", to)
		}
		if !b.follows(to) {
			return 0, fmt.Errorf("member %d is not replicating: %w", to, consensus.ErrNotReady)
		}
		return to, nil
	}
	best := uint64(0)
	for _, id := range ms.conf().GetVoters() {
		if id == uint64(b.self) || !b.follows(id) {
			continue
		}
		if best == 0 || progress[id].Match > progress[best].Match {
			best = id
		}
	}
	if best == 0 {
		return 0, fmt.Errorf("no other voter is replicating: %w", consensus.ErrNotReady)
	}
	return best, nil
}
