package dataplane

import (
	"bytes"
	"errors"
	"fmt"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/cockroachdb/pebble/v2"

	"github.com/naradctl/naradctl-plane/internal/cluster"
)

// ingress is the durable queue of accepted records, stored under a key prefix in the agent's database.
//
// accept is called concurrently: each call commits its own batch, and Pebble groups their syncs. A chunk becomes
// visible to the dispatcher only once all lower sequence numbers are committed, so a reader never skips one.
//
// For each partition, only one goroutine at a time calls take, done and shed.
type ingress struct {
	db       *pebble.DB
	prefix   []byte
	maxBytes uint64
	memory   uint64
	// wake, if set, tells the dispatcher that a partition without a worker has records. It is guarded by mu and called
	// with mu held, so it must not block.
	wake func(cluster.PartitionID)

	mu struct {
		sync.Mutex
		next     uint64
		inFlight []*pendingAccept
		queues   map[cluster.PartitionID]*queue
		total    queueSize
		inMemory uint64
		broken   error
		// overdue keeps chunk.overdue by sequence number, for chunks that are read back from disk.
		overdue map[uint64]*overdueAppend
		// refusingSince is when the current run of refusals began, and refusedBytes the size of the last one.
		refusingSince time.Time
		refusedBytes  uint64
	}
}

// queueSize counts chunks, their records and their bytes.
type queueSize struct{ chunks, records, bytes uint64 }

func (a *queueSize) add(b queueSize) {
	a.chunks += b.chunks
	a.records += b.records
	a.bytes += b.bytes
}

// sub saturates at zero, so that an accounting error cannot underflow and make the queue look full.
func (a *queueSize) sub(b queueSize) {
	a.chunks -= min(a.chunks, b.chunks)
	a.records -= min(a.records, b.records)
	a.bytes -= min(a.bytes, b.bytes)
}

func amountOf(chunks ...*chunk) queueSize {
	var a queueSize
	for _, c := range chunks {
		a.add(queueSize{1, uint64(len(c.records)), c.size})
	}
	return a
}

// pendingAccept is an accept call that has its sequence numbers but is not published yet.
type pendingAccept struct {
	chunks []*chunk
	first  uint64
	done   bool
}

// queue holds a partition's pending chunks. The chunks cached in memory precede the chunks that are only on disk.
type queue struct {
	mem  []*chunk
	disk queueSize
	// cursor is the sequence number at which the disk-only chunks start.
	cursor uint64
	// active is set while a worker is delivering the queue.
	active bool
	// deliveries counts the batches that have left the queue.
	deliveries int
}

// openIngress recovers the queue from the database.
func openIngress(db *pebble.DB, prefix []byte, cfg Config) (*ingress, error) {
	in := &ingress{db: db, prefix: append([]byte(nil), prefix...), maxBytes: uint64(cfg.IngressMaxBytes),
		memory: uint64(cfg.DispatchMemory)}
	in.mu.queues = map[cluster.PartitionID]*queue{}
	in.mu.overdue = map[uint64]*overdueAppend{}
	in.mu.next = 1
	if err := in.recover(); err != nil {
		return nil, fmt.Errorf("recover the ingress queue: %w", err)
	}
	return in, nil
}

// recover rebuilds the counts and the next sequence number from the database.
func (in *ingress) recover() (err error) {
	after := slices.Concat(in.prefix, bytes.Repeat([]byte{0xff}, keySuffixLen+1)) // longer than any key
	it, err := in.db.NewIter(&pebble.IterOptions{LowerBound: in.prefix, UpperBound: after})
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, it.Close()) }()
	for ok := it.First(); ok; ok = it.Next() {
		p, seq, err := parseChunkKey(in.prefix, it.Key())
		if err != nil {
			return err
		}
		v, err := it.ValueAndErr()
		if err != nil {
			return err
		}
		n, _, err := countChunk(v)
		if err != nil {
			return fmt.Errorf("partition %s, entry %d: %w", p, seq, err)
		}
		a := queueSize{1, n, uint64(len(v)) + chunkOverhead}
		in.queue(p).disk.add(a)
		in.mu.total.add(a)
		in.mu.next = max(in.mu.next, seq+1)
	}
	return nil
}

// queue returns a partition's queue, creating it if needed. The caller holds mu.
func (in *ingress) queue(p cluster.PartitionID) *queue {
	q, ok := in.mu.queues[p]
	if !ok {
		q = &queue{}
		in.mu.queues[p] = q
	}
	return q
}

// attach sets wake, and calls it in partition order for each queue without a worker.
func (in *ingress) attach(wake func(cluster.PartitionID)) {
	in.mu.Lock()
	defer in.mu.Unlock()
	in.wake = wake
	for _, p := range slices.SortedFunc(maps.Keys(in.mu.queues), cluster.PartitionID.Compare) {
		if q := in.mu.queues[p]; !q.active {
			q.active = true
			wake(p)
		}
	}
}

// detach clears wake. Workers that stop early leave their queues marked active, so attach must not be called again.
func (in *ingress) detach() {
	in.mu.Lock()
	defer in.mu.Unlock()
	in.wake = nil
}

// depth returns the undelivered records and bytes, including those of accepts in progress.
func (in *ingress) depth() (records, bytes uint64) {
	in.mu.Lock()
	defer in.mu.Unlock()
	return in.mu.total.records, in.mu.total.bytes
}

// reserve reserves queue capacity for an accept, or fails with LIMIT.
func (in *ingress) reserve(want queueSize) error {
	in.mu.Lock()
	defer in.mu.Unlock()
	if err := in.mu.broken; err != nil {
		return err
	}
	if have := in.mu.total.bytes; have+want.bytes > in.maxBytes {
		in.noteRefusal(want.bytes)
		return retryableError(cluster.ReasonLimit, "ingress_bytes",
			"the ingress queue holds %d bytes; %d more would exceed ingress_bytes (%d)", have, want.bytes, in.maxBytes)
	}
	in.mu.refusingSince = time.Time{}
	in.mu.total.add(want)
	return nil
}

// release returns reserved capacity that was not used.
func (in *ingress) release(room queueSize) {
	in.mu.Lock()
	defer in.mu.Unlock()
	in.mu.total.sub(room)
}

// accept atomically stores chunks, for which the caller has reserved capacity. If it returns nil, they are synced and
// will be delivered. After an error, they may or may not be delivered.
func (in *ingress) accept(chunks []*chunk) error {
	in.mu.Lock()
	a := &pendingAccept{chunks: chunks, first: in.mu.next}
	for _, c := range chunks {
		c.seq = in.mu.next
		in.mu.next++
		if c.overdue != nil {
			in.mu.overdue[c.seq] = c.overdue
		}
	}
	in.mu.inFlight = append(in.mu.inFlight, a)
	in.mu.Unlock()

	err := in.commit(chunks, amountOf(chunks...).bytes)
	in.publish(a, err)
	return err
}

// commit writes chunks in one synced batch. The database shares syncs among concurrent callers.
func (in *ingress) commit(chunks []*chunk, size uint64) error {
	b := in.db.NewBatchWithSize(int(size) + 16)
	key := make([]byte, 0, len(in.prefix)+keySuffixLen)
	for _, c := range chunks {
		key = appendChunkKey(key[:0], in.prefix, c.partition, c.seq)
		op := b.SetDeferred(len(key), int(c.size-chunkOverhead))
		copy(op.Key, key)
		encodeChunk(op.Value, c.records)
		if err := op.Finish(); err != nil {
			_ = b.Close()
			return fmt.Errorf("write the ingress queue: %w", err)
		}
	}
	// Invariant I2: nothing is acknowledged before this sync.
	if err := errors.Join(b.Commit(pebble.Sync), b.Close()); err != nil {
		return fmt.Errorf("write the ingress queue: %w", err)
	}
	return nil
}

// publish marks a as done, and queues the chunks of finished acceptances in their original order. The chunks of a
// failed commit may be on disk, and are therefore delivered too. After such a failure, the queue refuses new chunks.
func (in *ingress) publish(a *pendingAccept, err error) {
	in.mu.Lock()
	defer in.mu.Unlock()
	if err != nil {
		in.mu.broken = err
	}
	a.done = true
	for len(in.mu.inFlight) > 0 && in.mu.inFlight[0].done {
		for _, c := range in.mu.inFlight[0].chunks {
			in.push(c)
		}
		in.mu.inFlight[0] = nil
		in.mu.inFlight = in.mu.inFlight[1:]
	}
}

// push appends a chunk to its queue. It caches the chunk if memory allows and no earlier chunk is only on disk.
func (in *ingress) push(c *chunk) {
	q := in.queue(c.partition)
	if q.disk.chunks == 0 && in.mu.inMemory+c.size <= in.memory {
		q.mem = append(q.mem, c)
		q.cursor = c.seq + 1
		in.mu.inMemory += c.size
	} else {
		if q.disk.chunks == 0 && len(q.mem) == 0 {
			q.cursor = c.seq
		}
		q.disk.add(amountOf(c))
	}
	if !q.active && in.wake != nil {
		q.active = true
		in.wake(c.partition)
	}
}

// idle reports whether a partition has no undelivered records.
func (in *ingress) idle(p cluster.PartitionID) bool {
	in.mu.Lock()
	defer in.mu.Unlock()
	// An empty queue remains while its worker lingers. A chunk that is being delivered is still in the queue.
	if q := in.mu.queues[p]; q != nil && (len(q.mem) > 0 || q.disk.chunks > 0) {
		return false
	}
	// Chunks that are committed but not yet published may already have been acknowledged.
	return !in.accepting(p)
}

// accepting reports whether a partition has chunks that are not published yet. The caller holds mu.
func (in *ingress) accepting(p cluster.PartitionID) bool {
	for _, a := range in.mu.inFlight {
		for _, c := range a.chunks {
			if c.partition == p {
				return true
			}
		}
	}
	return false
}

// visible returns the sequence number below which everything is published. The caller holds mu.
func (in *ingress) visible() uint64 {
	if len(in.mu.inFlight) > 0 {
		return in.mu.inFlight[0].first
	}
	return in.mu.next
}
