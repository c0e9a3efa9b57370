package leader

import (
	"context"
	"errors"
	"testing"
	"time"

	"github.com/naradctl/naradctl-plane/consensus"
	"github.com/naradctl/naradctl-plane/internal/cluster"
)

// interceptor runs a function before each proposal. An error from it replaces the proposal.
type interceptor struct {
	consensus.Backend
	before func() error
}

func (b *interceptor) Propose(ctx context.Context, command []byte) (any, uint64, error) {
	if err := b.before(); err != nil {
		return nil, 0, err
	}
	return b.Backend.Propose(ctx, command)
}

// unstarted returns a second controller on the first member, whose rounds the test runs itself. Node a has missed its
// deadline there, while the lab's own controller still hears from it.
func (l *lab) unstarted() (*Controller, *interceptor) {
	l.join("a")
	b := &interceptor{Backend: l.g.Member(1), before: func() error { return nil }}
	c := New(l.leader().cfg, b, l.g.Member(1).Machine, nil)
	for range l.leader().cfg.DeadAfter / time.Second {
		l.g.OK(c.Round(l.ctx))
		l.pass(time.Second)
	}
	return c, b
}

// A verdict with an unknown outcome stays pending, even if its repetition is definitely refused.
func TestI10RefusedRepetitionKeepsAVerdictPending(t *testing.T) {
	inLab(t, 3, func(l *lab) {
		c, b := l.unstarted()
		heartbeatAfter := func(answer error) error {
			b.before = func() error { return answer }
			if _, err := c.Round(l.ctx); err == nil {
				t.Fatal("no verdict was proposed")
			}
			_, err := c.Agents.Heartbeat(l.ctx, heartbeat("a", 1))
			return err
		}
		l.wants(cluster.ReasonStaleIncarnation, heartbeatAfter(consensus.ErrOutcomeUnknown))
		l.wants(cluster.ReasonStaleIncarnation, heartbeatAfter(consensus.ErrBusy))
	})
}

func TestRefusedVerdictAllowsLeasesAgain(t *testing.T) {
	inLab(t, 3, func(l *lab) {
		c, b := l.unstarted()
		b.before = func() error { return consensus.ErrBusy }
		l.refused(cluster.ReasonLimit)(c.Round(l.ctx))
		l.g.OK(c.Agents.Heartbeat(l.ctx, heartbeat("a", 1)))
	})
}

// A verdict is delayed while another leader renews the node's lease, until its controller leads again.
func TestI10VerdictEndsWithItsTerm(t *testing.T) {
	inLab(t, 3, func(l *lab) {
		c, b := l.unstarted()
		renewed := errors.New("no verdict was proposed")
		b.before = func() error {
			l.g.Lead(2)
			renewed = l.heartbeat("a", 1)
			l.g.Lead(1)
			return nil
		}
		_, err := c.Round(l.ctx)
		must(t, renewed)
		if l.node("a").Status != cluster.NodeAlive {
			t.Fatal("a node was declared dead while it held a lease")
		}
		l.wants(cluster.ReasonNoLeader, err)
	})
}
