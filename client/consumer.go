package client

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"

	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/naradctl/naradctl-plane/internal/backoff"
	nodev1 "github.com/naradctl/naradctl-plane/proto/naradnode/v1"
	planev1 "github.com/naradctl/naradctl-plane/proto/naradplane/v1"
)

const (
	// consumeWait is how long one request waits for records.
	consumeWait = 10 * time.Second
	// maxReceipts bounds the receipts of one request.
	maxReceipts = 10_000
)

// ConsumerOptions configure a Consumer.
type ConsumerOptions struct {
	// Group is the consumer group. It is required.
	Group string
	// Ahead bounds the reserved and unacknowledged records, including those prefetched for Next. Zero means 1000.
	Ahead int
	// Visibility is how long records stay reserved after this process dies. Zero means 30 s. A running consumer
	// extends its reservations automatically.
	Visibility time.Duration
}

// Consumer receives a topic's records as a member of a group. Create it with Client.Consumer, and Close it after
// use.
type Consumer struct {
	c     *Client
	topic string
	opts  ConsumerOptions
	ready chan *Message
	stop  context.CancelFunc
	wg    sync.WaitGroup

	mu struct {
		sync.Mutex
		reserved    map[string]bool // reserved, unacknowledged receipts; true once Next has returned the record
		acks        []string
		acking      int
		changed     chan struct{} // closed when acknowledgements complete or records are dropped
		more        chan struct{} // closed when an acknowledgement is queued
		refused     int
		ackErr      error // the first failure of a whole Ack request since the last Flush
		unavailable []string
		err         error // a permanent error that stopped fetching
	}
}

// Message is a record that is reserved for its receiver.
type Message struct {
	Partition uint32
	Offset    uint64
	Key       []byte
	Value     []byte
	Time      time.Time
	// DeliveryCount is how often the group has received the record, starting at 1. It is a lower bound: counting
	// starts again when the partition moves or its owner restarts. It is zero if the owner's version does not count.
	DeliveryCount uint32

	receipt string
	k       *Consumer
}

// Consumer returns a consumer of a topic.
func (c *Client) Consumer(topic string, o ConsumerOptions) *Consumer {
	if o.Ahead <= 0 {
		o.Ahead = 1000
	}
	if o.Visibility <= 0 {
		o.Visibility = 30 * time.Second
	}
	ctx, cancel := context.WithCancel(context.Background())
	k := &Consumer{c: c, topic: topic, opts: o, ready: make(chan *Message, o.Ahead), stop: cancel}
	k.mu.reserved = map[string]bool{}
	k.mu.changed, k.mu.more = make(chan struct{}), make(chan struct{})
	k.wg.Go(func() { k.fetch(ctx) })
	k.wg.Go(func() { k.acknowledge(ctx) })
	k.wg.Go(func() { k.keepReserved(ctx) })
	return k
}

// Next waits for the next record. It returns ctx's error, ErrClosed, or a permanent error: an unknown topic, or
// credentials or TLS settings that the cluster refuses. It skips prefetched records whose reservations have ended,
// because the group receives those again.
func (k *Consumer) Next(ctx context.Context) (*Message, error) {
	for {
		select {
		case m, ok := <-k.ready:
			if !ok {
				k.mu.Lock()
				defer k.mu.Unlock()
				return nil, cmp.Or(k.mu.err, ErrClosed)
			}
			if k.handOut(m.receipt) {
				return m, nil
			}
		case <-ctx.Done():
			return nil, ctx.Err()
		}
	}
}

// handOut marks a prefetched record as returned by Next. It returns false if the record was dropped.
func (k *Consumer) handOut(receipt string) bool {
	k.mu.Lock()
	defer k.mu.Unlock()
	_, reserved := k.mu.reserved[receipt]
	if reserved {
		k.mu.reserved[receipt] = true
	}
	return reserved
}

// dropStale drops the prefetched records whose reservations have ended. A record that Next has already returned is not
// dropped, because Flush must report the refused acknowledgement.
func (k *Consumer) dropStale(refusals []*nodev1.ReceiptError) {
	k.mu.Lock()
	defer k.mu.Unlock()
	for _, e := range refusals {
		if e.GetReason() == "STALE_RECEIPT" && !k.mu.reserved[e.GetReceipt()] {
			delete(k.mu.reserved, e.GetReceipt())
		}
	}
	close(k.mu.changed)
	k.mu.changed = make(chan struct{})
}

// Unavailable describes the partitions that withheld records from the latest fetch, for example because their owner
// is down or their files are damaged, or why the whole fetch failed. The consumer keeps trying them.
func (k *Consumer) Unavailable() []string {
	k.mu.Lock()
	defer k.mu.Unlock()
	return slices.Clone(k.mu.unavailable)
}

// Ack acknowledges the record asynchronously. Until the acknowledgement arrives, the record may be redelivered.
func (m *Message) Ack() {
	k := m.k
	k.mu.Lock()
	defer k.mu.Unlock()
	if _, ok := k.mu.reserved[m.receipt]; !ok {
		return
	}
	delete(k.mu.reserved, m.receipt)
	k.mu.acks = append(k.mu.acks, m.receipt)
	close(k.mu.more)
	k.mu.more = make(chan struct{})
}

// Flush waits for all acknowledgements. It fails if any was refused since the last Flush, or if ctx ends.
func (k *Consumer) Flush(ctx context.Context) error {
	for {
		k.mu.Lock()
		left, refused, changed := len(k.mu.acks)+k.mu.acking, k.mu.refused, k.mu.changed
		failure := k.mu.ackErr
		if left == 0 {
			k.mu.refused, k.mu.ackErr = 0, nil
		}
		k.mu.Unlock()
		switch {
		case left == 0 && failure != nil:
			return fmt.Errorf("%d acknowledgements for topic %s failed, so the records will be delivered again: %w",
				refused, k.topic, failure)
		case left == 0 && refused > 0:
			return fmt.Errorf("%d acknowledgements for topic %s came too late: the records will be delivered again",
				refused, k.topic)
		case left == 0:
			return nil
		}
		select {
		case <-changed:
		case <-ctx.Done():
			return fmt.Errorf("%d acknowledgements for topic %s are still pending: %w", left, k.topic, ctx.Err())
		}
	}
}

// Close flushes and releases the unacknowledged records, which other consumers receive after one second.
func (k *Consumer) Close(ctx context.Context) error {
	err := k.Flush(ctx)
	k.stop()
	k.wg.Wait()
	return errors.Join(err, k.extend(ctx, time.Second))
}

// fetch prefetches records into ready.
func (k *Consumer) fetch(ctx context.Context) {
	defer close(k.ready)
	var attempts retries
	for wait := newBackoff(); ; {
		capacity, ok := k.awaitCapacity(ctx)
		if !ok {
			return
		}
		res, err := k.c.data.Consume(ctx,
			&nodev1.ConsumeRequest{Topic: k.topic, Group: k.opts.Group, MaxRecords: uint32(capacity),
				Wait: durationpb.New(consumeWait), VisibilityTimeout: durationpb.New(k.opts.Visibility)})
		if final := attempts.permanent(err); err != nil {
			if ctx.Err() != nil {
				return
			}
			k.mu.Lock()
			k.mu.err, k.mu.unavailable = final, []string{fmt.Sprintf("%s: %v", k.topic, err)}
			k.mu.Unlock()
			if final != nil || !wait.Wait(ctx) {
				return
			}
			continue
		}
		wait.Reset()
		k.mu.Lock()
		k.mu.unavailable = res.GetUnavailable()
		for _, r := range res.GetRecords() {
			k.mu.reserved[r.GetReceipt()] = false
		}
		k.mu.Unlock()
		for _, r := range res.GetRecords() {
			m := &Message{Partition: r.GetPartition(), Offset: r.GetOffset(), Key: r.GetKey(), Value: r.GetValue(),
				Time: r.GetTime().AsTime(), DeliveryCount: r.GetDeliveryCount(), receipt: r.GetReceipt(), k: k}
			select {
			case k.ready <- m:
			case <-ctx.Done():
				return
			}
		}
	}
}

// awaitCapacity waits until at least a quarter of Ahead is free, and returns how many records to request. The boolean
// is false if ctx has ended.
func (k *Consumer) awaitCapacity(ctx context.Context) (int, bool) {
	for {
		k.mu.Lock()
		capacity, changed := k.opts.Ahead-len(k.mu.reserved)-len(k.mu.acks)-k.mu.acking, k.mu.changed
		k.mu.Unlock()
		if ctx.Err() != nil {
			return 0, false
		}
		if capacity > 0 && 4*capacity >= k.opts.Ahead {
			return min(capacity, maxReceipts), true
		}
		select {
		case <-changed:
		case <-ctx.Done():
		}
	}
}

// acknowledge sends the queued acknowledgements in batches.
func (k *Consumer) acknowledge(ctx context.Context) {
	for {
		k.mu.Lock()
		n, more := min(len(k.mu.acks), maxReceipts), k.mu.more
		batch := k.mu.acks[:n:n]
		k.mu.acks, k.mu.acking = k.mu.acks[n:], n
		k.mu.Unlock()
		if n == 0 {
			select {
			case <-more:
				continue
			case <-ctx.Done():
				return
			}
		}
		refused, err := k.ack(ctx, batch)
		k.mu.Lock()
		k.mu.acking, k.mu.refused, k.mu.ackErr = 0, k.mu.refused+refused, cmp.Or(k.mu.ackErr, err)
		close(k.mu.changed)
		k.mu.changed = make(chan struct{})
		k.mu.Unlock()
	}
}

// ack sends one batch, retrying until it gets a response. It returns the number of refused receipts, and the error if
// the whole request has failed.
func (k *Consumer) ack(ctx context.Context, receipts []string) (int, error) {
	for wait := newBackoff(); ; {
		res, err := k.c.data.Ack(ctx, &nodev1.AckRequest{Topic: k.topic, Receipts: receipts})
		if err == nil {
			return len(res.GetErrors()), nil
		}
		answered := DetailOf(err) != nil && ReasonOf(err) != planev1.ErrorReason_ERROR_REASON_NO_LEADER
		if answered || denied(err) || !wait.Wait(ctx) {
			return len(receipts), err
		}
	}
}

// keepReserved periodically extends the reservations of unacknowledged records.
func (k *Consumer) keepReserved(ctx context.Context) {
	for backoff.Sleep(ctx, k.opts.Visibility/3) {
		// The next round retries a failure. At worst the records are redelivered.
		_ = k.extend(ctx, k.opts.Visibility)
	}
}

func (k *Consumer) extend(ctx context.Context, d time.Duration) error {
	k.mu.Lock()
	receipts := make([]string, 0, len(k.mu.reserved))
	for r := range k.mu.reserved {
		receipts = append(receipts, r)
	}
	k.mu.Unlock()
	for len(receipts) > 0 {
		n := min(len(receipts), maxReceipts)
		res, err := k.c.data.Extend(ctx, &nodev1.ExtendRequest{
			Topic: k.topic, Receipts: receipts[:n], VisibilityTimeout: durationpb.New(d),
		})
		if err != nil {
			return fmt.Errorf("extend %d reservations of topic %s: %w", len(receipts), k.topic, err)
		}
		k.dropStale(res.GetErrors())
		receipts = receipts[n:]
	}
	return nil
}
