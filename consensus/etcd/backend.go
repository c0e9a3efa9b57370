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
	"github.com/naradctl/naradctl-plane/internal/backoff"
	"github.com/naradctl/naradctl-plane/internal/host/hostclock"
)

const (
	// attemptTimeout bounds one try of a request. Etcd gives up after 7 s with its defaults; another member may answer
	// before.
	attemptTimeout = 3 * time.Second
	// retryPause is between two tries.
	retryPause = 100 * time.Millisecond
)

// Backend implements consensus.Backend. Node.Start makes it.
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
	// takenSince is since when somebody else has this controller's name. It belongs to register.
	takenSince time.Time

	proposals *backend.Proposals[place]
	questions backend.Questions[known]
	// writing is held by who writes the log, or hands it over.
	writing chan struct{}

	mu struct {
		sync.Mutex
		self consensus.ID
		view view
		// lease is this controller's, with its key in the election.
		lease lease
		// heard is when etcd answered last.
		heard time.Time
		// term is that of the present leadership of this controller; zero while it does not write. over is closed when
		// the last one has ended.
		term uint64
		over <-chan struct{}
		// head is how far the log is known to go; applied is up to where it is applied, and appliedTerm of which term
		// that record is.
		head, applied, appliedTerm uint64
		checkpoint                 checkpoint
		trouble                    []string
		// published is what Status last said of who leads; changed is closed when that changes, stirred whenever
		// something here does.
		published struct {
			leader consensus.ID
			term   uint64
			view   int64
		}
		changed, stirred chan struct{}
	}
}

var _ consensus.Backend = (*Backend)(nil)

func newBackend(n *Node, cli client, sm consensus.StateMachine) *Backend {
	b := &Backend{
		Life: backend.NewLife(), cfg: n.cfg, keys: keyspace(n.cfg.Prefix), log: n.log, dir: n.dir, cli: cli,
		leases: clientv3.RetryLeaseClient(cli.Client), sm: sm, now: new(hostclock.Clock).Now,
		proposals: backend.NewProposals[place](), questions: backend.NewQuestions[known](),
		writing: make(chan struct{}, 1),
	}
	if n.now != nil {
		b.now = n.now
	}
	b.mu.self, b.mu.head, b.mu.applied = n.dir.ID, sm.AppliedIndex(), sm.AppliedIndex()
	b.mu.checkpoint = n.dir.checkpoint
	b.mu.changed, b.mu.stirred = make(chan struct{}), make(chan struct{})
	return b
}

// fatalError ends the controller: trying again would end the same way.
type fatalError struct{ error }

func (e fatalError) Unwrap() error { return e.error }

func fatal(format string, args ...any) error { return fatalError{fmt.Errorf(format, args...)} }

// repeat calls fn until the backend stops, or fn ends it. What fn does ends by itself only when something is wrong.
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

// try asks what may be asked twice until etcd answers it, or refuses it.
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

// get reads a key, however long that takes.
func (b *Backend) get(ctx context.Context, key string) (*clientv3.GetResponse, error) {
	return try(ctx, b, func(ctx context.Context) (*clientv3.GetResponse, error) { return b.cli.Get(ctx, key) })
}

// refused says whether an error is etcd's answer, which means that nothing was done. With all others nobody knows.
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

// answered notes that etcd is there.
func (b *Backend) answered() {
	now := b.now()
	b.mu.Lock()
	defer b.mu.Unlock()
	b.mu.heard = now
}

// stirLocked tells those who wait that something here has changed, and the callers of Changed if it is theirs to know.
func (b *Backend) stirLocked() {
	close(b.mu.stirred)
	b.mu.stirred = make(chan struct{})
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

// wait returns nil once cond holds, which is asked with the lock held, each time that something has changed.
func (b *Backend) wait(ctx context.Context, cond func() bool) error {
	for {
		b.mu.Lock()
		ok, stirred := cond(), b.mu.stirred
		b.mu.Unlock()
		if ok {
			return nil
		}
		select {
		case <-stirred:
		case <-ctx.Done():
			return ctx.Err()
		case <-b.Stopping.Done():
			return consensus.ErrStopped
		}
	}
}

// leaderLocked is who leads, as far as this controller knows, and in which term; nobody when it has not heard of etcd
// for some leases.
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

// leads says whether this controller leads, and in which term.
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

// ClusterID is the cluster's name for itself.
func (b *Backend) ClusterID() string { return b.dir.Cluster }

// AddLearner implements consensus.Backend: there are none.
func (b *Backend) AddLearner(context.Context, consensus.Member) error { return consensus.ErrElsewhere }

// Promote implements consensus.Backend: all are alike.
func (b *Backend) Promote(context.Context, consensus.ID) error { return consensus.ErrElsewhere }

// Remove implements consensus.Backend: one that stays away is forgotten.
func (b *Backend) Remove(context.Context, consensus.ID) error { return consensus.ErrElsewhere }
