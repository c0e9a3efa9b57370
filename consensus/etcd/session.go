package etcd

import (
	"context"
	"errors"
	"fmt"
	"time"

	"go.etcd.io/etcd/api/v3/etcdserverpb"
	clientv3 "go.etcd.io/etcd/client/v3"
)

// renewals is the number of renewals per lease period.
const renewals = 4

// errLeaseOver means that the lease expired or was revoked.
var errLeaseOver = errors.New("the lease has expired")

// lease keeps a controller's key in the election.
type lease struct {
	id clientv3.LeaseID
	// until is the earliest time at which the lease can expire.
	until time.Time
	// term is the creation revision of the election key, or zero if there is no key.
	term uint64
}

func (b *Backend) runSession() error { return b.repeat("hold a lease", b.session) }

// session registers, acquires a lease and keeps an election key until the lease ends.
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
		if err := b.campaign(ctx); err != nil {
			return fmt.Errorf("stand for election: %w", err)
		}
		next, cancel := context.WithTimeout(ctx, every)
		err := b.wait(next, func() bool { return !b.isCandidateLocked() })
		cancel()
		if ctx.Err() != nil {
			return ctx.Err()
		}
		if err == nil {
			continue // the key was deleted, for example by a leadership transfer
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

// renewed records a lower bound on the lease's expiry. It counts from asked, the send time, because etcd counts from
// the later arrival time. A zero ttl means that the renewal failed.
func (b *Backend) renewed(id clientv3.LeaseID, asked time.Time, ttl int64) {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.mu.lease.id = id
	if ttl > 0 {
		// Allow 10% for clock drift between hosts.
		b.mu.lease.until = asked.Add(time.Duration(ttl) * time.Second * 9 / 10)
		b.mu.heard = asked
	}
	b.notifyLocked()
}

// endSession revokes the lease, so that the other controllers need not wait for it to expire.
func (b *Backend) endSession(id clientv3.LeaseID) {
	b.mu.Lock()
	b.mu.lease = lease{}
	b.notifyLocked()
	b.mu.Unlock()
	ctx, cancel := context.WithTimeout(context.WithoutCancel(b.Stopping), time.Second)
	defer cancel()
	_, _ = b.cli.Revoke(ctx, id) // on failure it expires anyway
}

// renewer renews a lease over one stream. clientv3's KeepAlive does not expose the send time, and KeepAliveOnce opens a
// new stream, with another password check, for every renewal.
type renewer struct {
	b      *Backend
	id     clientv3.LeaseID
	stream etcdserverpb.Lease_LeaseKeepAliveClient
	cancel context.CancelFunc
}

// renew sends one renewal. It closes the stream if no response arrives within timeout.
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

// isCandidateLocked reports whether this controller's election key exists, according to the view.
func (b *Backend) isCandidateLocked() bool {
	l := b.mu.lease
	if l.term == 0 {
		return false
	}
	if b.mu.view.revision < int64(l.term) {
		return true // the view predates the key
	}
	return b.mu.view.candidates[b.keys.candidate(l.id)].term == l.term
}

// campaign creates this controller's election key, at the end of the queue, unless it exists.
func (b *Backend) campaign(ctx context.Context) error {
	b.mu.Lock()
	l, stands, self := b.mu.lease, b.isCandidateLocked(), b.mu.self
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
	b.notifyLocked()
	return nil
}
