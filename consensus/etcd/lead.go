package etcd

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
	"go.uber.org/zap"

	"github.com/naradctl/naradctl-plane/consensus"
	"github.com/naradctl/naradctl-plane/consensus/backend"
	"github.com/naradctl/naradctl-plane/internal/backoff"
)

// errDeposed means that this controller's term has ended.
var errDeposed = errors.New("another controller leads")

// term is one period of leadership by this controller. Only its goroutine appends to the log. Other goroutines may
// write concurrently through fenced.
type term struct {
	b *Backend
	// number is the fencing token: the creation revision of key.
	number uint64
	key    string
	// head is the index of the log's last entry.
	head uint64
	// next is a proposal that did not fit into the previous batch.
	next *proposal
}

// lasts returns a transaction condition that is true as long as the term lasts.
func (t *term) lasts() clientv3.Cmp {
	return clientv3.Compare(clientv3.CreateRevision(t.key), "=", int64(t.number))
}

func (b *Backend) runLead() error {
	return b.repeat("lead", func(ctx context.Context) error {
		t := &term{b: b}
		if err := b.wait(ctx, func() bool {
			l := b.mu.lease
			first, ok := b.mu.view.first()
			t.number, t.key = l.term, b.keys.candidate(l.id)
			return ok && l.term != 0 && first.term == l.term && first.key == t.key && b.now().Before(l.until)
		}); err != nil {
			return nil
		}
		return t.lead(ctx)
	})
}

// lead appends proposals until the term ends. It keeps retrying while etcd is unreachable, because the lease may
// outlast the outage.
func (t *term) lead(ctx context.Context) error {
	b := t.b
	ctx, end := context.WithCancel(ctx)
	var wg sync.WaitGroup
	defer wg.Wait()
	defer end()
	b.setTerm(t.number, ctx.Done())
	defer b.setTerm(0, ctx.Done())
	defer func() {
		if t.next != nil {
			t.next.Settle(consensus.ErrNotLeader)
		}
	}()
	wg.Go(func() {
		_ = b.wait(ctx, func() bool { return b.mu.lease.term != t.number || !b.isCandidateLocked() })
		end()
	})
	if err := t.begin(ctx); err != nil {
		return t.over(ctx, err)
	}
	wg.Go(func() { t.runSnapshots(ctx) })
	wg.Go(func() { t.runForget(ctx) })
	for {
		ps, err := t.take(ctx)
		if ps = backend.Admit(ps, t.number); len(ps) > 0 {
			err = t.write(ctx, ps)
		}
		if err != nil {
			return t.over(ctx, err)
		}
	}
}

// over returns nil if err is a normal end of the term, and err otherwise.
func (t *term) over(ctx context.Context, err error) error {
	if ctx.Err() != nil || errors.Is(err, errDeposed) {
		return nil
	}
	return err
}

func (b *Backend) setTerm(n uint64, over <-chan struct{}) {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.mu.term, b.mu.over = n, over
	b.notifyLocked()
}

// begin appends the term's first record. No entry of an earlier term can follow it.
func (t *term) begin(ctx context.Context) error {
	for {
		head, err := t.b.verifyLog(ctx)
		if err != nil {
			return err
		}
		t.head = head
		err = t.append(ctx, record{term: t.number, first: t.head + 1})
		if err == nil {
			// Earlier proposals that were assigned this index or a later one can no longer commit.
			t.b.proposals.Fail(consensus.ErrNotLeader, func(p entryID) bool { return p.index >= t.head })
		}
		if !errors.Is(err, consensus.ErrRefused) {
			return err
		}
		// etcd is probably out of space. Stay the leader and retry until space is freed.
		if !backoff.Sleep(ctx, time.Second) {
			return ctx.Err()
		}
	}
}

// write appends proposals to the log. Each proposal gets a result later, when the entry is applied.
func (t *term) write(ctx context.Context, ps []*proposal) error {
	r := record{term: t.number, first: t.head + 1}
	for i, p := range ps {
		r.commands = append(r.commands, p.Command)
		t.b.proposals.Expect(p, entryID{t.number, r.first + uint64(i)}, t.number)
	}
	var err error
	if len(ps) == 1 && len(ps[0].Command) > maxValue {
		r, err = t.writeParts(ctx, r)
	}
	if err == nil {
		err = t.append(ctx, r)
	}
	if errors.Is(err, consensus.ErrRefused) {
		for _, p := range ps {
			p.Settle(err)
		}
		return nil
	}
	return err
}

// writeParts stores a command that exceeds maxValue in chunks, and returns the record that refers to them.
func (t *term) writeParts(ctx context.Context, r record) (record, error) {
	prefix := t.b.keys.partsOf(r.first, t.number)
	w := valueWriter{put: func(i int, value []byte) error {
		return t.fenced(ctx, clientv3.OpPut(partKey(prefix, i), string(value)))
	}}
	_, err := w.Write(r.commands[0])
	if err == nil {
		err = w.flush()
	}
	if err == nil && w.parts > maxParts {
		err = fmt.Errorf("%w: a command of %d bytes is too long", consensus.ErrRefused, w.bytes)
	}
	r.commands, r.parts = nil, w.parts
	return r, err
}

// append writes one record after the head. It returns nil once etcd has committed it, and ErrRefused if etcd never
// will. After errDeposed, only the log can show whether it was committed.
func (t *term) append(ctx context.Context, r record) error {
	b, last := t.b, r.last()
	value, key := string(r.encode()), b.keys.record(last)
	select {
	case b.writing <- struct{}{}:
		defer func() { <-b.writing }()
	case <-ctx.Done():
		return ctx.Err()
	}
	maybeCommitted := false // set once an attempt has had an unknown outcome
	for {
		attempt, cancel := context.WithTimeout(ctx, attemptTimeout)
		resp, err := b.cli.Txn(attempt).
			If(t.lasts(), clientv3.Compare(clientv3.Value(b.keys.head()), "=", formatIndex(t.head))).
			Then(clientv3.OpPut(key, value), clientv3.OpPut(b.keys.head(), formatIndex(last))).
			Else(clientv3.OpGet(key)).Commit()
		cancel()
		switch {
		case err == nil && !resp.Succeeded:
			kvs := resp.Responses[0].GetResponseRange().Kvs
			if !maybeCommitted || len(kvs) == 0 || string(kvs[0].Value) != value {
				return errDeposed
			}
			fallthrough // an earlier attempt committed it
		case err == nil:
			b.answered()
			t.head = last
			return nil
		case refused(err) && !maybeCommitted:
			b.answered()
			return fmt.Errorf("%w: etcd: %w", consensus.ErrRefused, err)
		case !refused(err):
			maybeCommitted = true
		}
		b.log.Debug("retrying a log append", zap.Uint64("index", last), zap.Error(err))
		if !backoff.Sleep(ctx, retryPause) {
			return ctx.Err()
		}
	}
}

// fenced commits idempotent operations, fenced by the leader key.
func (t *term) fenced(ctx context.Context, ops ...clientv3.Op) error {
	resp, err := try(ctx, t.b, func(ctx context.Context) (*clientv3.TxnResponse, error) {
		return t.b.cli.Txn(ctx).If(t.lasts()).Then(ops...).Commit()
	})
	switch {
	case err != nil && refused(err):
		return fmt.Errorf("%w: etcd: %w", consensus.ErrRefused, err)
	case err != nil:
		return err
	case !resp.Succeeded:
		return errDeposed
	}
	return nil
}
