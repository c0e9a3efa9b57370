package etcd

import (
	"context"
	"errors"

	"go.etcd.io/etcd/api/v3/mvccpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/naradctl/naradctl-plane/consensus"
	"github.com/naradctl/naradctl-plane/internal/backoff"
)

// readResult is etcd's answer to a barrier: the log's last index and the leader's term.
type readResult struct{ head, term uint64 }

func (b *Backend) runReads() error { return b.questions.Run(&b.Life, b.read) }

// read performs a linearizable read of the head and the leader. It pauses after an error, because the caller retries
// immediately.
func (b *Backend) read(ctx context.Context) (k readResult, err error) {
	defer func() {
		if err != nil {
			backoff.Sleep(ctx, retryPause)
		}
	}()
	applied, _ := b.position()
	attempt, cancel := context.WithTimeout(ctx, attemptTimeout)
	defer cancel()
	head, first, err := b.readHeadAndLeader(attempt)
	if err != nil {
		return k, err
	}
	if k.head, err = b.checkHead(head, applied); err != nil {
		b.End(err)
		return k, err
	}
	if len(first) > 0 {
		k.term = uint64(first[0].CreateRevision)
	}
	b.answered()
	return k, nil
}

func (b *Backend) readHeadAndLeader(ctx context.Context) (head, leader []*mvccpb.KeyValue, err error) {
	getHead := clientv3.OpGet(b.keys.head())
	getLeader := clientv3.OpGet(b.keys.election(), clientv3.WithFirstCreate()...)
	both, err := b.cli.Txn(ctx).Then(getHead, getLeader).Commit()
	if err == nil {
		return both.Responses[0].GetResponseRange().Kvs, both.Responses[1].GetResponseRange().Kvs, nil
	}
	if !errors.Is(err, rpctypes.ErrNoSpace) {
		return nil, nil, err
	}
	// Over its quota, etcd 3.4 refuses even read-only transactions. The leader is read last, so it still confirms
	// leadership as of the head.
	first, err := b.cli.Do(ctx, getHead)
	if err != nil {
		return nil, nil, err
	}
	second, err := b.cli.Do(ctx, getLeader)
	if err != nil {
		return nil, nil, err
	}
	return first.Get().Kvs, second.Get().Kvs, nil
}

// Barrier implements consensus.Backend.
func (b *Backend) Barrier(ctx context.Context) error {
	k, err := b.questions.Ask(ctx, &b.Life, nil)
	if err != nil {
		return err
	}
	return b.wait(ctx, func() bool { return b.mu.applied >= k.head })
}

// LeaderBarrier implements consensus.Backend.
func (b *Backend) LeaderBarrier(ctx context.Context) (uint64, error) {
	term, leads := b.leads()
	if !leads && b.Stopping.Err() == nil {
		return 0, consensus.ErrNotLeader
	}
	k, err := b.questions.Ask(ctx, &b.Life, nil)
	if err != nil {
		return 0, err
	}
	deposed := k.term != term
	if err := b.wait(ctx, func() bool {
		deposed = deposed || b.mu.term != term
		return deposed || b.mu.appliedTerm >= term && b.mu.applied >= k.head
	}); err != nil {
		return 0, err
	}
	if deposed {
		return 0, consensus.ErrNotLeader
	}
	return term, nil
}
