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
	"github.com/naradctl/naradctl-plane/internal/backoff"
)

// errDeposed: this leadership is over.
var errDeposed = errors.New("another controller leads")

// term is one leadership of this controller. Its goroutine alone writes the log; what is fenced may be written beside
// it.
type term struct {
	b *Backend
	// number is the revision at which key was made: the fencing token.
	number uint64
	key    string
	// head is the index of the log's last entry, as this term left it.
	head uint64
	// next did not fit the last batch.
	next *proposal
}

// holds is true in etcd as long as the leadership lasts.
func (t *term) holds() clientv3.Cmp {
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

// lead writes the log until the leadership is over. While etcd is away it goes on trying: the term may have outlasted
// that.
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
		_ = b.wait(ctx, func() bool { return b.mu.lease.term != t.number || !b.standsLocked() })
		end()
	})
	if err := t.begin(ctx); err != nil {
		return t.over(ctx, err)
	}
	wg.Go(func() { t.runSnapshots(ctx) })
	wg.Go(func() { t.runForget(ctx) })
	for {
		ps, err := t.take(ctx)
		if err == nil {
			err = t.write(ctx, ps)
		}
		if err != nil {
			return t.over(ctx, err)
		}
	}
}

// over says what is worth telling of an end.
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
	b.stirLocked()
}

// begin writes the term's first record. Nothing of an earlier term can come after it.
func (t *term) begin(ctx context.Context) error {
	for {
		head, err := t.b.verifyLog(ctx)
		if err != nil {
			return err
		}
		t.head = head
		err = t.append(ctx, record{term: t.number, first: t.head + 1})
		if err == nil {
			// Of what was written before, only what is ahead of the beginning got through.
			t.b.proposals.Fail(consensus.ErrNotLeader, func(p place) bool { return p.index >= t.head })
		}
		if !errors.Is(err, consensus.ErrRefused) {
			return err
		}
		// Without space there is nothing to lead, but who leads knows when there is some again.
		if !backoff.Sleep(ctx, time.Second) {
			return ctx.Err()
		}
	}
}

// write adds proposals to the log. Their results come when they are applied.
func (t *term) write(ctx context.Context, ps []*proposal) error {
	r := record{term: t.number, first: t.head + 1}
	for i, p := range ps {
		r.commands = append(r.commands, p.Command)
		t.b.proposals.Expect(p, place{t.number, r.first + uint64(i)}, t.number)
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

// writeParts writes a command that is too long for one value, and returns the record that names its parts.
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

// append writes one record behind the head. It returns when etcd has it, ErrRefused when it never will, errDeposed when
// it is for the log to tell.
func (t *term) append(ctx context.Context, r record) error {
	b, last := t.b, r.last()
	value, key := string(r.encode()), b.keys.record(last)
	select {
	case b.writing <- struct{}{}:
		defer func() { <-b.writing }()
	case <-ctx.Done():
		return ctx.Err()
	}
	doubt := false // whether an earlier try may yet get through
	for {
		attempt, cancel := context.WithTimeout(ctx, attemptTimeout)
		resp, err := b.cli.Txn(attempt).
			If(t.holds(), clientv3.Compare(clientv3.Value(b.keys.head()), "=", formatIndex(t.head))).
			Then(clientv3.OpPut(key, value), clientv3.OpPut(b.keys.head(), formatIndex(last))).
			Else(clientv3.OpGet(key)).Commit()
		cancel()
		switch {
		case err == nil && !resp.Succeeded:
			kvs := resp.Responses[0].GetResponseRange().Kvs
			if !doubt || len(kvs) == 0 || string(kvs[0].Value) != value {
				return errDeposed
			}
			fallthrough // An earlier try did.
		case err == nil:
			b.answered()
			t.head = last
			return nil
		case refused(err) && !doubt:
			b.answered()
			return fmt.Errorf("%w: etcd: %w", consensus.ErrRefused, err)
		case !refused(err):
			doubt = true
		}
		b.log.Debug("retrying a log append", zap.Uint64("index", last), zap.Error(err))
		if !backoff.Sleep(ctx, retryPause) {
			return ctx.Err()
		}
	}
}

// fenced does what may be done twice, while the leadership lasts.
func (t *term) fenced(ctx context.Context, ops ...clientv3.Op) error {
	resp, err := try(ctx, t.b, func(ctx context.Context) (*clientv3.TxnResponse, error) {
		return t.b.cli.Txn(ctx).If(t.holds()).Then(ops...).Commit()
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
