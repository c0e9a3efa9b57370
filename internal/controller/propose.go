package controller

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/naradctl/naradctl-plane/consensus"
	"github.com/naradctl/naradctl-plane/fsm"
	"github.com/naradctl/naradctl-plane/internal/cluster"
	"github.com/naradctl/naradctl-plane/internal/controller/report"
	storagev1 "github.com/naradctl/naradctl-plane/proto/naradplane/storage/v1"
)

// retryAfter is what clients are told while there is no leader: about an election.
const retryAfter = 500 * time.Millisecond

func unavailable(cause cluster.Cause, format string, args ...any) *cluster.Error {
	return cluster.Unavailable(cause, format, args...).RetryIn(retryAfter)
}

// ConsensusCause returns the cause to report while no leader can be confirmed.
func ConsensusCause(st consensus.Status) cluster.Cause {
	if st.Keeper != "" {
		return cluster.CauseEtcdUnavailable
	}
	return cluster.CauseNoQuorum
}

// notConfirmed says why nobody confirms this member's state, and without a leader who is not heard of.
func (c *Controller) notConfirmed(ctx context.Context, err error) error {
	st := c.backend.Status()
	switch {
	case ctx.Err() != nil:
		return ctx.Err()
	case st.Leader == 0 || st.Keeper != "" && len(st.Trouble) > 0:
		return unavailable(ConsensusCause(st), "no leader%s", report.NoLeaderDetail(st))
	case errors.Is(err, consensus.ErrNotLeader):
		return unavailable(cluster.CauseLeaderChanged, "controller %s is not the leader", c.cfg.Name)
	}
	return unavailable(ConsensusCause(st), "no leader could be confirmed: %v", err)
}

// Propose orders cmd and waits until this member has applied it. A refusal by the state machine is in
// Result.Err, not in the error. Errors: ReasonNoLeader, ReasonLimit and ReasonBlocked mean that the command will never
// be applied; everything else, errors.Is(err, consensus.ErrOutcomeUnknown) included, that it may have been or may yet
// be (invariant I8).
//
// A command that a controller of an older version would not know is held back until all know it: see raise.
func (c *Controller) Propose(ctx context.Context, cmd *storagev1.Command) (fsm.Result, error) {
	if need := fsm.LevelOf(cmd); need > c.Level() && cmd.GetRaiseLevel() == nil {
		if err := c.raise(ctx, need); err != nil {
			return fsm.Result{}, err
		}
	}
	if w := c.ahead.Load(); w != nil {
		return fsm.Result{}, w.refusal()
	}
	// What ends something, or helps to make room, uses the reserve.
	if cmd.GetCreateTopic() != nil || cmd.GetSetTarget() != nil {
		if err := c.full(); err != nil {
			return fsm.Result{}, err
		}
	}
	cmd.NowUnixNano = c.now().UnixNano()
	cmd.Actor = fsm.ActorRecord(c.actor(ctx))
	b, err := fsm.Encode(cmd)
	if err != nil {
		return fsm.Result{}, cluster.Errorf(cluster.ReasonInvalid, "%v", err)
	}
	pctx, cancel := context.WithTimeout(ctx, c.cfg.ProposeTimeout)
	defer cancel()
	v, _, err := c.backend.Propose(pctx, b)
	switch {
	case err == nil:
	case errors.Is(err, consensus.ErrNotLeader):
		return fsm.Result{}, unavailable(cluster.CauseLeaderChanged, "controller %s is not the leader", c.cfg.Name)
	case errors.Is(err, consensus.ErrBusy):
		return fsm.Result{}, cluster.Limit("proposals", retryAfter, "controller %s: too many pending requests",
			c.cfg.Name)
	case errors.Is(err, consensus.ErrRefused):
		return fsm.Result{}, cluster.Limit("log", retryAfter, "controller %s can't write the log: %v", c.cfg.Name, err)
	case ctx.Err() != nil:
		return fsm.Result{}, fmt.Errorf("propose: %w", errors.Join(ctx.Err(), consensus.ErrOutcomeUnknown))
	default:
		return fsm.Result{}, fmt.Errorf("propose: %w: %w", consensus.ErrOutcomeUnknown, err)
	}
	r, ok := v.(fsm.Result)
	if !ok {
		return fsm.Result{}, fmt.Errorf("propose: the state machine answered %T", v)
	}
	if r.Err == nil && r.Changed {
		c.metrics.applied(cmd)
		c.trace(cmd)
	}
	return r, nil
}

// full says why nothing new may begin; nil when it may.
func (c *Controller) full() error {
	if err := c.cfg.Room(); err != nil {
		return cluster.Limit("disk", retryAfter, "controller %s: %v", c.cfg.Name, err)
	}
	return nil
}

// do proposes what a message says, and remembers it by id unless that is empty. Refusals are errors, too.
func (c *Controller) do(ctx context.Context, id string, what proto.Message) (fsm.Result, error) {
	cmd := fsm.Command(what)
	cmd.RequestId = id
	r, err := c.Propose(ctx, cmd)
	if err == nil && r.Err != nil {
		err = r.Err
	}
	return r, err
}

// Confirm returns when this member leads, with its state current as of the call. The soft state then belongs to its
// term. ReasonNoLeader otherwise. wrong is what was found wrong with the request, which ends it.
func (c *Controller) Confirm(ctx context.Context, wrong ...error) error {
	if err := cmp.Or(wrong...); err != nil {
		return err
	}
	bctx, cancel := context.WithTimeout(ctx, c.cfg.BarrierTimeout)
	defer cancel()
	term, err := c.backend.LeaderBarrier(bctx)
	if err != nil {
		return c.notConfirmed(ctx, err)
	}
	c.plans.beginTerm(term)
	if c.live.BeginTerm(term, c.now()) {
		c.dialSoon()
		c.wake()
	}
	return nil
}

// Barrier returns when this member's state is current as of the call, whether it leads or not.
// ReasonNoLeader when nobody confirms it.
func (c *Controller) Barrier(ctx context.Context) error {
	bctx, cancel := context.WithTimeout(ctx, c.cfg.BarrierTimeout)
	defer cancel()
	if err := c.backend.Barrier(bctx); err != nil {
		return c.notConfirmed(ctx, err)
	}
	return nil
}

// StateMachine lets consensus drive the fsm; the two do not know each other.
type StateMachine struct{ *fsm.Machine }

var _ consensus.StateMachine = StateMachine{}

// Apply implements consensus.StateMachine. The result of a command is an fsm.Result.
func (s StateMachine) Apply(entries []consensus.Entry) ([]any, error) {
	in := make([]fsm.Entry, len(entries))
	for i, e := range entries {
		in[i] = fsm.Entry(e)
	}
	results, err := s.Machine.Apply(in)
	if err != nil {
		return nil, err
	}
	out := make([]any, len(entries))
	for i := range results {
		if len(entries[i].Command) > 0 {
			out[i] = results[i]
		}
	}
	return out, nil
}

// Snapshot implements consensus.StateMachine.
func (s StateMachine) Snapshot() (consensus.Snapshot, error) {
	snap, err := s.Machine.Snapshot()
	if err != nil {
		return nil, err
	}
	return snap, nil
}
