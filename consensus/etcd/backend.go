package etcd

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"time"

	"go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"
	"go.uber.org/zap"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/naradctl/naradctl-plane/consensus"
	"github.com/naradctl/naradctl-plane/consensus/backend"
	"github.com/naradctl/naradctl-plane/consensus/internal/stall"
	"github.com/naradctl/naradctl-plane/internal/backoff"
	"github.com/naradctl/naradctl-plane/internal/host/hostclock"
)

const (
	// attemptTimeout bounds one attempt at a request. etcd's own default timeout is 7 s; retrying sooner may reach a
	// healthy member.
	attemptTimeout = 3 * time.Second
	// retryPause is the delay between attempts.
	retryPause = 100 * time.Millisecond
)

// Backend implements consensus.Backend with a log and an election in an external etcd, so that the controllers need no
// quorum of their own. Node.Start makes it, and the controller calls it from any goroutine.
type Backend struct {
	backend.Life
	cfg      Config
	keys     keyspace
	log      *zap.Logger
	dir      *dataDir
	cli      client
	leases   etcdserverpb.LeaseClient
	sm       consensus.StateMachine
	now      func() time.Time
	metadata []byte
	// takenSince is when this controller's name was first found in use by another directory. Only register uses it.
	takenSince time.Time

	proposals *backend.Proposals[entryID]
	questions backend.Questions[readResult]
	// writing is a one-slot semaphore that serializes log appends and leadership transfers.
	writing chan struct{}

	mu struct {
		sync.Mutex
		self consensus.ID
		view view
		// lease is the lease of this controller's election key.
		lease lease
		// heard is the time of etcd's last response.
		heard time.Time
		// term is this controller's current term as leader, or zero. over is closed when its latest term ends.
		term uint64
		over <-chan struct{}
		// head is the last known index of the log. applied and appliedTerm identify the last applied entry.
		head, applied, appliedTerm uint64
		checkpoint                 checkpoint
		trouble                    []string
		// received is the highest index that has arrived from etcd. storage judges how long the entries up to that
		// index wait to be applied.
		received uint64
		storage  stall.Detector
		// published is the state last announced through Changed. changed is closed when it changes; updated is closed
		// when any field of mu changes.
		published struct {
			leader consensus.ID
			term   uint64
			view   int64
		}
		changed, updated chan struct{}
	}
}

var _ consensus.Backend = (*Backend)(nil)

func newBackend(n *Node, cli client, sm consensus.StateMachine) *Backend {
	b := &Backend{
		Life: backend.NewLife(), cfg: n.cfg, keys: keyspace(n.cfg.Prefix), log: n.log, dir: n.dir, cli: cli,
		leases: clientv3.RetryLeaseClient(cli.Client), sm: sm, now: new(hostclock.Clock).Now,
		proposals: backend.NewProposals[entryID](), questions: backend.NewQuestions[readResult](),
		writing: make(chan struct{}, 1),
	}
	if n.now != nil {
		b.now = n.now
	}
	b.mu.self, b.mu.head, b.mu.applied = n.dir.ID, sm.AppliedIndex(), sm.AppliedIndex()
	b.mu.storage = stall.NewDetector(electionTicks)
	b.mu.checkpoint = n.dir.checkpoint
	b.mu.changed, b.mu.updated = make(chan struct{}), make(chan struct{})
	return b
}

// fatalError marks an error that retrying cannot fix. It stops the backend.
type fatalError struct{ error }

func (e fatalError) Unwrap() error { return e.error }

func fatal(format string, args ...any) error { return fatalError{fmt.Errorf(format, args...)} }

// repeat calls the long-running fn again whenever it returns, until the backend stops or fn returns a fatalError.
func (b *Backend) repeat(what string, fn func(context.Context) error) error {
	for {
		err := fn(b.Stopping)
		if f := (fatalError{}); errors.As(err, &f) {
			return f.error
		}
		if b.Stopping.Err() == nil && err != nil && !errors.Is(err, errAgain) {
			b.log.Info("retrying an etcd operation", zap.String("what", what), zap.Error(err))
		}
		if !backoff.Sleep(b.Stopping, retryPause) {
			return nil
		}
	}
}

// try retries an idempotent request until etcd answers or refuses it, or ctx ends.
func try[T any](ctx context.Context, b *Backend, ask func(context.Context) (T, error)) (T, error) {
	var last error
	for {
		attempt, cancel := context.WithTimeout(ctx, attemptTimeout)
		answer, err := ask(attempt)
		cancel()
		if err == nil || refused(err) {
			b.answered()
			return answer, err
		}
		if ctx.Err() == nil {
			last = err
		}
		if !backoff.Sleep(ctx, retryPause) {
			return answer, errors.Join(ctx.Err(), last)
		}
	}
}

// get reads a key, retrying until ctx ends.
func (b *Backend) get(ctx context.Context, key string) (*clientv3.GetResponse, error) {
	return try(ctx, b, func(ctx context.Context) (*clientv3.GetResponse, error) { return b.cli.Get(ctx, key) })
}

// refused reports whether err is a definite rejection by etcd. After any other error the outcome is unknown.
func refused(err error) bool {
	code := status.Code(err)
	if e := (rpctypes.EtcdError{}); errors.As(err, &e) {
		code = e.Code()
	}
	switch code {
	case codes.InvalidArgument, codes.NotFound, codes.PermissionDenied, codes.ResourceExhausted,
		codes.FailedPrecondition, codes.OutOfRange, codes.Unauthenticated:
		return true
	}
	return false
}

// answered records that etcd has responded.
func (b *Backend) answered() {
	now := b.now()
	b.mu.Lock()
	defer b.mu.Unlock()
	b.mu.heard = now
}

// notifyLocked wakes the callers of wait, and those of Changed if the leader, term or membership has changed.
func (b *Backend) notifyLocked() {
	close(b.mu.updated)
	b.mu.updated = make(chan struct{})
	leader, term := b.leaderLocked()
	p := &b.mu.published
	if leader == p.leader && term == p.term && b.mu.view.members == p.view {
		return
	}
	if leader != p.leader {
		b.log.Info("leader changed", zap.Uint64("from", uint64(p.leader)), zap.Uint64("to", uint64(leader)),
			zap.Uint64("term", term))
	}
	p.leader, p.term, p.view = leader, term, b.mu.view.members
	close(b.mu.changed)
	b.mu.changed = make(chan struct{})
}

// wait blocks until cond returns true. It calls cond with b.mu held, after each change.
func (b *Backend) wait(ctx context.Context, cond func() bool) error {
	for {
		b.mu.Lock()
		ok, updated := cond(), b.mu.updated
		b.mu.Unlock()
		if ok {
			return nil
		}
		select {
		case <-updated:
		case <-ctx.Done():
			return ctx.Err()
		case <-b.Stopping.Done():
			return consensus.ErrStopped
		}
	}
}

// leaderLocked returns the known leader and the term. It reports no leader if etcd has been silent for three lease
// periods, or if this controller is first in the election but lacks a valid lease or an active term.
func (b *Backend) leaderLocked() (consensus.ID, uint64) {
	first, ok := b.mu.view.first()
	term := max(b.mu.published.term, b.mu.appliedTerm, first.term)
	now := b.now()
	switch {
	case !ok || now.Sub(b.mu.heard) > 3*b.cfg.LeaseTTL:
		return 0, term
	case first.id != b.mu.self:
		return first.id, term
	case b.mu.term != first.term || !now.Before(b.mu.lease.until):
		return 0, term
	}
	return first.id, term
}

// leads returns the current term and whether this controller leads.
func (b *Backend) leads() (uint64, bool) {
	b.mu.Lock()
	defer b.mu.Unlock()
	leader, term := b.leaderLocked()
	return term, leader != 0 && leader == b.mu.self
}

// Status implements consensus.Backend.
func (b *Backend) Status() consensus.Status {
	b.mu.Lock()
	defer b.mu.Unlock()
	s := consensus.Status{
		Self: b.mu.self, AppliedIndex: b.mu.applied, CommitIndex: b.mu.head, Keeper: "etcd", Trouble: b.mu.trouble,
		Stalled: b.mu.storage.Stalled(),
	}
	s.Leader, s.Term = b.leaderLocked()
	s.Members = b.mu.view.list(s.Self, b.mu.head, b.mu.applied)
	return s
}

// Changed implements consensus.Backend.
func (b *Backend) Changed() <-chan struct{} {
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.mu.changed
}

// ClusterID returns the cluster's ID.
func (b *Backend) ClusterID() string { return b.dir.Cluster }

// AddLearner implements consensus.Backend. It always fails: controllers join by starting.
func (b *Backend) AddLearner(context.Context, consensus.Member) error { return consensus.ErrElsewhere }

// Promote implements consensus.Backend. It always fails: there are no learners.
func (b *Backend) Promote(context.Context, consensus.ID) error { return consensus.ErrElsewhere }

// Remove implements consensus.Backend. It always fails: the leader removes a controller after a day of absence.
func (b *Backend) Remove(context.Context, consensus.ID) error { return consensus.ErrElsewhere }
