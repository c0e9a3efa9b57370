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

// change proposes the result of decide once no other change is pending. decide runs in the loop, after a leader
// barrier. It returns nil if there is nothing to do.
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
	// Apply checks this too, but checking here fails fast.
	if err := b.driver.CheckChange(cc); err != nil {
		return false, err
	}
	// Configuration changes have no nonce; the sequence number alone identifies them.
	return true, b.driver.ProposeChange(b.expect(p, 0), cc)
}

// followerActivity is the leader's record of a member's replication activity.
type followerActivity struct {
	// answered is the tick of the member's last response. moved is the last tick at which it advanced or was up to
	// date.
	answered, moved uint64
	match           uint64
}

// stallElections is the number of election timeouts without progress after which a responsive member counts as
// inactive. Its disk is probably hung or full.
const stallElections = 5

// follows reports whether a member responds to the leader and makes progress on the log. Merely hearing from it is not
// enough: a member that can send but not receive keeps requesting votes.
func (b *Backend) follows(id uint64) bool {
	if id == uint64(b.self) {
		return true
	}
	election := uint64(b.cfg.ElectionTicks)
	f, ok := b.loop.following[id]
	return ok && b.loop.ticks-f.answered < election && b.loop.ticks-f.moved < stallElections*election
}

// answered records m if it is a response to this leader in the current term.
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

// tickFollowing records which members have advanced or are up to date.
func (b *Backend) tickFollowing() {
	for id, pr := range b.driver.progress() {
		if f := b.loop.following[id]; pr.Match != f.match || b.driver.lag(pr) == 0 {
			f.match, f.moved = pr.Match, b.loop.ticks
			b.loop.following[id] = f
		}
	}
}

// heardWithin reports whether a message from the member arrived within the given number of ticks.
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

// transferTarget returns the voter that should become the leader: to, or the most up-to-date other voter if to is zero.
// It fails unless that voter is replicating and applying.
func (b *Backend) transferTarget(to uint64) (uint64, error) {
	if !b.driver.leads() {
		return 0, consensus.ErrNotLeader
	}
	ms, progress := b.driver.members.Load(), b.driver.progress()
	if to != 0 {
		if !ms.isVoter(consensus.ID(to)) {
			return 0, fmt.Errorf("member %d is not a voter", to)
		}
		if !b.follows(to) || to != uint64(b.self) && b.driver.memberStalled(to) {
			return 0, fmt.Errorf("member %d is not replicating: %w", to, consensus.ErrNotReady)
		}
		return to, nil
	}
	best := uint64(0)
	for _, id := range ms.conf().GetVoters() {
		if id == uint64(b.self) || !b.follows(id) || b.driver.memberStalled(id) {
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
