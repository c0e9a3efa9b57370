package dataplane

import (
	"errors"
	"fmt"
	"slices"

	"github.com/cockroachdb/pebble/v2"

	"github.com/naradctl/naradctl-plane/internal/cluster"
)

// take returns a partition's oldest chunks without removing them: up to maxBytes, but at least one. If the queue is
// empty, it marks it inactive and returns nil, and the calling worker must exit.
func (in *ingress) take(p cluster.PartitionID, maxBytes uint64) ([]*chunk, error) {
	in.mu.Lock()
	q := in.queue(p)
	if len(q.mem) == 0 && q.disk.chunks > 0 {
		before, from, to := q.disk, q.cursor, in.visible()
		in.mu.Unlock()
		chunks, end, err := in.load(p, from, to, maxBytes)
		in.mu.Lock()
		if err != nil {
			in.mu.Unlock()
			return nil, fmt.Errorf("read the ingress queue of partition %s: %w", p, err)
		}
		in.loaded(q, before, chunks, end)
	}
	defer in.mu.Unlock()
	if len(q.mem) == 0 && q.disk.chunks == 0 {
		q.active = false
		if !in.accepting(p) { // otherwise the queue continues, and keeps its count of deliveries
			delete(in.mu.queues, p)
		}
		return nil, nil
	}
	var n int
	var size uint64
	for n < len(q.mem) && (n == 0 || size+q.mem[n].size <= maxBytes) {
		size += q.mem[n].size
		n++
	}
	return slices.Clone(q.mem[:n]), nil
}

// loaded caches chunks that were read from disk. If end is set, the read covered everything counted in before, and any
// discrepancy is removed from the totals.
func (in *ingress) loaded(q *queue, before queueSize, chunks []*chunk, end bool) {
	for _, c := range chunks {
		c.overdue = in.mu.overdue[c.seq]
	}
	got := amountOf(chunks...)
	if end {
		q.disk.sub(before)
		in.mu.total.sub(queueSize{0, before.records - min(before.records, got.records),
			before.bytes - min(before.bytes, got.bytes)})
	} else {
		q.disk.sub(got)
	}
	if len(chunks) > 0 {
		q.mem = chunks
		q.cursor = chunks[len(chunks)-1].seq + 1
		in.mu.inMemory += got.bytes
	}
}

// load reads the chunks with sequence numbers in [from, to): up to maxBytes, but at least one. end reports whether it
// reached the end of the range.
func (in *ingress) load(p cluster.PartitionID, from, to, maxBytes uint64) (chunks []*chunk, end bool, err error) {
	it, err := in.db.NewIter(&pebble.IterOptions{
		LowerBound: appendChunkKey(nil, in.prefix, p, from), UpperBound: appendChunkKey(nil, in.prefix, p, to)})
	if err != nil {
		return nil, false, err
	}
	defer func() { err = errors.Join(err, it.Close()) }()
	var size uint64
	for ok := it.First(); ok; ok = it.Next() {
		_, seq, err := parseChunkKey(in.prefix, it.Key())
		if err != nil {
			return nil, false, err
		}
		v, err := it.ValueAndErr()
		if err != nil {
			return nil, false, err
		}
		c := &chunk{partition: p, seq: seq, size: uint64(len(v)) + chunkOverhead}
		if len(chunks) > 0 && size+c.size > maxBytes {
			return chunks, false, nil
		}
		if c.records, err = decodeChunk(append([]byte(nil), v...)); err != nil {
			return nil, false, fmt.Errorf("entry %d: %w", seq, err)
		}
		size += c.size
		chunks = append(chunks, c)
	}
	return chunks, true, nil
}

// done removes the chunks that take returned. The removal is not synced, so a crash may cause a redelivery.
func (in *ingress) done(p cluster.PartitionID, chunks []*chunk) error {
	b := in.db.NewBatch()
	var key []byte
	for _, c := range chunks {
		key = appendChunkKey(key[:0], in.prefix, p, c.seq)
		// SingleDelete is safe, because each key is set exactly once. It leaves no tombstone if the key is still in the
		// memtable.
		if err := b.SingleDelete(key, nil); err != nil {
			_ = b.Close()
			return fmt.Errorf("remove from the ingress queue: %w", err)
		}
	}
	if err := errors.Join(b.Commit(pebble.NoSync), b.Close()); err != nil {
		return fmt.Errorf("remove from the ingress queue: %w", err)
	}
	in.mu.Lock()
	defer in.mu.Unlock()
	for _, c := range chunks {
		delete(in.mu.overdue, c.seq)
	}
	q := in.queue(p)
	q.deliveries++
	gone := amountOf(chunks...)
	in.mu.total.sub(gone)
	if len(q.mem) > 0 && q.mem[0].seq == chunks[0].seq {
		clear(q.mem[:len(chunks)])
		q.mem = q.mem[len(chunks):]
		in.mu.inMemory -= min(in.mu.inMemory, gone.bytes)
		return nil
	}
	// The chunks were shed meanwhile, so they now count as the first disk-only chunks.
	q.disk.sub(gone)
	q.cursor = chunks[len(chunks)-1].seq + 1
	return nil
}

// shed evicts a waiting partition's chunks from memory, to make space for others. They are reloaded from disk.
func (in *ingress) shed(p cluster.PartitionID) {
	in.mu.Lock()
	defer in.mu.Unlock()
	q := in.queue(p)
	if len(q.mem) == 0 {
		return
	}
	a := amountOf(q.mem...)
	q.disk.add(a)
	q.cursor = q.mem[0].seq
	q.mem = nil
	in.mu.inMemory -= min(in.mu.inMemory, a.bytes)
}

// shedWhenTight sheds when more than half of the memory is in use.
func (in *ingress) shedWhenTight(p cluster.PartitionID) {
	in.mu.Lock()
	tight := in.mu.inMemory > in.memory/2
	in.mu.Unlock()
	if tight {
		in.shed(p)
	}
}
