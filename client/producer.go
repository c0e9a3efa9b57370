package client

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"strings"
	"sync"
	"time"

	"github.com/cespare/xxhash/v2"

	"github.com/naradctl/naradctl-plane/internal/backoff"
	nodev1 "github.com/naradctl/naradctl-plane/proto/naradnode/v1"
	planev1 "github.com/naradctl/naradctl-plane/proto/naradplane/v1"
)

const (
	// requestBytes bounds a producer's request. Agents accept up to 4 MiB.
	requestBytes = 2 << 20
	// requestRecords bounds the records in one request.
	requestRecords = 10_000
	// recordOverhead estimates the memory that a buffered record uses in addition to its key and value.
	recordOverhead = 200
)

// newBackoff returns the retry backoff of producers and consumers.
func newBackoff() *backoff.Backoff { return backoff.New(50*time.Millisecond, 2*time.Second) }

// ErrClosed means that the producer or consumer is closed.
var ErrClosed = errors.New("client: closed")

// ProducerOptions configure a Producer.
type ProducerOptions struct {
	// Buffer bounds the bytes of records that are not yet durable; Send blocks when it is full. Zero means 16 MiB.
	Buffer int
	// Patience is how long a record is retried. Zero means 2 minutes. A record fails sooner if no retry can help: it
	// is invalid, the topic does not exist, or the cluster refuses the client's credentials or TLS settings.
	Patience time.Duration
}

// Producer sends records to one topic asynchronously, in batches. Records with the same key stay in order. Create a
// Producer with Client.Producer, and call Close after use.
type Producer struct {
	c     *Client
	topic string
	opts  ProducerOptions
	work  chan struct{} // wakes run when records are waiting
	end   context.CancelFunc

	mu struct {
		sync.Mutex
		waiting []*Sent
		bytes   int           // size of the pending records, waiting or in flight
		left    int           // number of pending records
		changed chan struct{} // closed when a record completes
		failed  int
		err     error // the first failure since the last Flush
		closed  bool
		// retrying is the latest failure of a request that is being retried.
		retrying error
		// denial is the latest permanent denial, and deniedAt its time. Records buffered before then get no
		// denialGrace.
		denial   error
		deniedAt time.Time
	}
}

// Sent is the pending result of a Send.
type Sent struct {
	record *nodev1.ProduceRecord
	size   int
	at     time.Time
	done   chan struct{}
	err    error
}

// Done is closed when the record is durable or has failed.
func (s *Sent) Done() <-chan struct{} { return s.done }

// Err returns why the record failed; nil if it is durable. Call it after Done is closed.
func (s *Sent) Err() error { return s.err }

// Producer returns a producer for a topic.
func (c *Client) Producer(topic string, o ProducerOptions) *Producer {
	if o.Buffer <= 0 {
		o.Buffer = 16 << 20
	}
	if o.Patience <= 0 {
		o.Patience = 2 * time.Minute
	}
	ctx, end := context.WithCancel(context.Background())
	p := &Producer{c: c, topic: topic, opts: o, work: make(chan struct{}, 1), end: end}
	p.mu.changed = make(chan struct{})
	go p.run(ctx)
	return p
}

// Send buffers a record, blocking while the buffer is full. An error means that it was not buffered; otherwise
// Sent and Flush report the result. The key may be nil. Do not modify the key or value before Done.
func (p *Producer) Send(ctx context.Context, key, value []byte) (*Sent, error) {
	s := &Sent{record: &nodev1.ProduceRecord{Key: key, Value: value}, size: len(key) + len(value) + recordOverhead,
		at: time.Now(), done: make(chan struct{})}
	for {
		p.mu.Lock()
		if p.mu.closed {
			p.mu.Unlock()
			return nil, ErrClosed
		}
		if p.mu.left == 0 || p.mu.bytes+s.size <= p.opts.Buffer {
			p.mu.waiting = append(p.mu.waiting, s)
			p.mu.bytes, p.mu.left = p.mu.bytes+s.size, p.mu.left+1
			p.mu.Unlock()
			p.wake()
			return s, nil
		}
		changed := p.mu.changed
		p.mu.Unlock()
		select {
		case <-changed:
		case <-ctx.Done():
			return nil, ctx.Err()
		}
	}
}

func (p *Producer) wake() {
	select {
	case p.work <- struct{}{}:
	default:
	}
}

// Flush waits for all buffered records. It fails if any record failed since the last Flush, or if ctx ends.
func (p *Producer) Flush(ctx context.Context) error {
	for {
		p.mu.Lock()
		left, changed := p.mu.left, p.mu.changed
		if left == 0 {
			failed, err := p.mu.failed, p.mu.err
			p.mu.failed, p.mu.err = 0, nil
			p.mu.Unlock()
			if err != nil {
				return fmt.Errorf("%d records were not accepted by topic %s: %w", failed, p.topic, err)
			}
			return nil
		}
		p.mu.Unlock()
		select {
		case <-changed:
		case <-ctx.Done():
			return p.pendingError(left, ctx.Err())
		}
	}
}

// pendingError explains why records are still pending when a Flush ends.
func (p *Producer) pendingError(left int, ended error) error {
	p.mu.Lock()
	defer p.mu.Unlock()
	err := fmt.Errorf("%d records for topic %s are still pending: %w", left, p.topic, ended)
	if cause := cmp.Or(p.mu.retrying, p.mu.err); cause != nil {
		return fmt.Errorf("%w; the last failure: %w", err, cause)
	}
	return err
}

// Close flushes and stops the producer. If ctx ends first, pending records fail with ErrClosed but may still
// have been stored.
func (p *Producer) Close(ctx context.Context) error {
	p.mu.Lock()
	was := p.mu.closed
	p.mu.closed = true
	p.mu.Unlock()
	if was {
		return ErrClosed
	}
	err := p.Flush(ctx)
	p.end()
	return err
}

func (p *Producer) run(ctx context.Context) {
	for {
		select {
		case <-p.work:
		case <-ctx.Done():
			p.settle(p.take(), ErrClosed)
			return
		}
		for batch := p.take(); len(batch) > 0; batch = p.take() {
			p.spread(ctx, batch)
		}
	}
}

// take removes and returns the waiting records that fit into one request.
func (p *Producer) take() []*Sent {
	p.mu.Lock()
	defer p.mu.Unlock()
	n, size := 0, 0
	for n < len(p.mu.waiting) && n < requestRecords && (n == 0 || size+p.mu.waiting[n].size <= requestBytes) {
		size += p.mu.waiting[n].size
		n++
	}
	batch := p.mu.waiting[:n:n]
	p.mu.waiting = p.mu.waiting[n:]
	return batch
}

// spread delivers a batch, with one request per destination node.
func (p *Producer) spread(ctx context.Context, batch []*Sent) {
	within, cancel := context.WithDeadline(ctx, batch[0].at.Add(p.opts.Patience))
	defer cancel()
	byNode, err := groupByNode(batch, func(r *nodev1.ProduceRecord) (string, error) {
		return p.c.routes.nodeFor(within, p.topic, r)
	})
	if err != nil && within.Err() != nil {
		if err = public(err); ctx.Err() != nil {
			err = ErrClosed
		}
		p.settle(batch, err)
		return
	}
	if err != nil { // without routes, only a single request keeps the order
		p.deliver(ctx, batch)
		return
	}
	var wg sync.WaitGroup
	for _, part := range byNode {
		wg.Go(func() { p.deliver(ctx, part) })
	}
	wg.Wait()
}

// groupByNode splits a batch into parts that can be sent concurrently. Key order: each key is routed only once, because
// a flip between two lookups would put the key's records into two parts.
func groupByNode(batch []*Sent, nodeFor func(*nodev1.ProduceRecord) (string, error)) (map[string][]*Sent, error) {
	byNode, nodeOfKey := map[string][]*Sent{}, map[uint64]string{}
	for _, s := range batch {
		key := xxhash.Sum64(s.record.GetKey()) // routes and pins depend only on this hash
		node, routed := nodeOfKey[key]
		if !routed {
			var err error
			if node, err = nodeFor(s.record); err != nil {
				return nil, err
			}
			nodeOfKey[key] = node
		}
		byNode[node] = append(byNode[node], s)
	}
	return byNode, nil
}

// deliver retries a batch until it succeeds or fails permanently. It bisects an invalid batch, so that only the invalid
// records fail.
func (p *Producer) deliver(ctx context.Context, batch []*Sent) {
	req := &nodev1.ProduceRequest{Topic: p.topic, Records: make([]*nodev1.ProduceRecord, len(batch))}
	for i, s := range batch {
		req.Records[i] = s.record
	}
	within, cancel := context.WithDeadline(ctx, batch[0].at.Add(p.opts.Patience))
	defer cancel()
	var attempts retries
	for wait := newBackoff(); ; {
		_, err := p.c.data.Produce(within, req)
		final := p.noteAttempt(batch, err, attempts.permanent(err))
		switch {
		case err == nil:
			p.settle(batch, nil)
			return
		case blamesRecords(err) && len(batch) > 1:
			p.deliver(ctx, batch[:len(batch)/2])
			p.deliver(ctx, batch[len(batch)/2:])
			return
		case final != nil:
			p.settle(batch, final)
			return
		case !wait.Wait(within):
			if ctx.Err() != nil {
				err = ErrClosed
			}
			p.settle(batch, err)
			return
		}
	}
}

// noteAttempt records err, the result of a request, and returns the error to give the batch up with, or nil. final is
// the result of retries.permanent. A denied batch that was buffered before an earlier denial fails immediately: if each
// batch waited for its own denialGrace, a full buffer would take many times that long to fail.
func (p *Producer) noteAttempt(batch []*Sent, err, final error) error {
	p.mu.Lock()
	defer p.mu.Unlock()
	switch {
	case denied(final):
		p.mu.denial, p.mu.deniedAt = final, time.Now()
	case denied(err) && batch[0].at.Before(p.mu.deniedAt):
		final = p.mu.denial
	}
	if p.mu.retrying = err; final != nil {
		p.mu.retrying = nil
	}
	return final
}

// blamesRecords reports whether a refusal may be due to some of the request's records.
func blamesRecords(err error) bool {
	d := DetailOf(err)
	return d.GetReason() == planev1.ErrorReason_ERROR_REASON_INVALID && !strings.HasPrefix(d.GetField(), "topic")
}

// settle completes the records with err, which is nil on success.
func (p *Producer) settle(batch []*Sent, err error) {
	if len(batch) == 0 {
		return
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	for _, s := range batch {
		s.err = err
		close(s.done)
		p.mu.bytes -= s.size
	}
	p.mu.left -= len(batch)
	if err != nil {
		p.mu.failed += len(batch)
		if p.mu.err == nil {
			p.mu.err = err
		}
	}
	close(p.mu.changed)
	p.mu.changed = make(chan struct{})
}
