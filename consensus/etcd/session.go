package etcd

import (
	"context"
	"errors"
	"fmt"
	"time"

	"go.etcd.io/etcd/api/v3/etcdserverpb"
	clientv3 "go.etcd.io/etcd/client/v3"
)

// renewals is how often a lease is renewed while it would last.
const renewals = 4

// errLeaseOver: the lease has run out, or was revoked.
var errLeaseOver = errors.New("the lease has expired")

// lease keeps a controller's key in the election.
type lease struct {
	id clientv3.LeaseID
	// until is when it may run out at the earliest.
	until time.Time
	// term is the revision at which the key was made; zero while there is none.
	term uint64
}

func (b *Backend) runSession() error { return b.repeat("hold a lease", b.session) }

// session registers, takes a lease and stands for election, until the lease is over.
func (b *Backend) session(ctx context.Context) error {
	if err := b.register(ctx); err != nil {
		return err
	}
	var asked time.Time
	granted, err := try(ctx, b, func(ctx context.Context) (*clientv3.LeaseGrantResponse, error) {
		asked = b.now()
		return b.cli.Grant(ctx, int64((b.cfg.LeaseTTL+time.Second-1)/time.Second))
	})
	if err != nil {
		return fmt.Errorf("get a lease: %w", err)
	}
	b.renewed(granted.ID, asked, granted.TTL)
	defer b.endSession(granted.ID)
	keep := renewer{b: b, id: granted.ID}
	defer keep.close()
	every := time.Duration(granted.TTL) * time.Second / renewals
	for {
		if err := b.stand(ctx); err != nil {
			return fmt.Errorf("stand for election: %w", err)
		}
		next, cancel := context.WithTimeout(ctx, every)
		err := b.wait(next, func() bool { return !b.standsLocked() })
		cancel()
		if ctx.Err() != nil {
			return ctx.Err()
		}
		if err == nil {
			continue // The key is gone: leadership was handed over, or somebody deleted it.
		}
		asked := b.now()
		ttl, err := keep.renew(ctx, 2*every)
		if errors.Is(err, errLeaseOver) {
			return err
		}
		if err != nil {
			ttl = 0
		}
		b.renewed(granted.ID, asked, ttl)
	}
}

// renewed notes how long the lease lasts at least: etcd counts from when the request came, which is after it was asked.
// With no ttl nothing new is known.
func (b *Backend) renewed(id clientv3.LeaseID, asked time.Time, ttl int64) {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.mu.lease.id = id
	if ttl > 0 {
		// The clocks of two hosts do not run alike; a tenth is far more than they differ.
		b.mu.lease.until = asked.Add(time.Duration(ttl) * time.Second * 9 / 10)
		b.mu.heard = asked
	}
	b.stirLocked()
}

// endSession gives the lease back, so that others need not wait for its end.
func (b *Backend) endSession(id clientv3.LeaseID) {
	b.mu.Lock()
	b.mu.lease = lease{}
	b.stirLocked()
	b.mu.Unlock()
	ctx, cancel := context.WithTimeout(context.WithoutCancel(b.Stopping), time.Second)
	defer cancel()
	_, _ = b.cli.Revoke(ctx, id) // It ends by itself otherwise.
}

// renewer renews a lease. The client's own KeepAlive does not tell when it asked, and its KeepAliveOnce opens a stream
// each time, for which a user has to show the password anew.
type renewer struct {
	b      *Backend
	id     clientv3.LeaseID
	stream etcdserverpb.Lease_LeaseKeepAliveClient
	cancel context.CancelFunc
}

// renew asks once, and gives the stream up with the answer that does not come in time.
func (r *renewer) renew(ctx context.Context, timeout time.Duration) (ttl int64, err error) {
	if r.stream == nil {
		ctx, r.cancel = context.WithCancel(ctx)
	}
	late := time.AfterFunc(timeout, r.cancel)
	defer late.Stop()
	defer func() {
		if err != nil {
			r.close()
		}
	}()
	if r.stream == nil {
		if r.stream, err = r.b.leases.LeaseKeepAlive(ctx); err != nil {
			return 0, err
		}
	}
	if err := r.stream.Send(&etcdserverpb.LeaseKeepAliveRequest{ID: int64(r.id)}); err != nil {
		return 0, err
	}
	resp, err := r.stream.Recv()
	if err != nil {
		return 0, err
	}
	if resp.GetTTL() <= 0 {
		return 0, errLeaseOver
	}
	return resp.GetTTL(), nil
}

func (r *renewer) close() {
	if r.cancel != nil {
		r.cancel()
	}
	r.stream = nil
}

// standsLocked says whether this controller's key is in the election, as far as the view goes.
func (b *Backend) standsLocked() bool {
	l := b.mu.lease
	if l.term == 0 {
		return false
	}
	if b.mu.view.revision < int64(l.term) {
		return true // The view has not come to it yet.
	}
	return b.mu.view.candidates[b.keys.candidate(l.id)].term == l.term
}

// stand puts this controller's key at the end of the queue unless it is there.
func (b *Backend) stand(ctx context.Context) error {
	b.mu.Lock()
	l, stands, self := b.mu.lease, b.standsLocked(), b.mu.self
	b.mu.Unlock()
	if stands {
		return nil
	}
	key := b.keys.candidate(l.id)
	resp, err := try(ctx, b, func(ctx context.Context) (*clientv3.TxnResponse, error) {
		return b.cli.Txn(ctx).If(clientv3.Compare(clientv3.CreateRevision(key), "=", 0)).
			Then(clientv3.OpPut(key, fmt.Sprint(uint64(self)), clientv3.WithLease(l.id))).
			Else(clientv3.OpGet(key)).Commit()
	})
	if err != nil {
		return err
	}
	l.term = uint64(resp.Header.Revision)
	if !resp.Succeeded {
		l.term = uint64(resp.Responses[0].GetResponseRange().Kvs[0].CreateRevision)
	}
	b.mu.Lock()
	defer b.mu.Unlock()
	l.until = b.mu.lease.until
	b.mu.lease = l
	b.stirLocked()
	return nil
}
