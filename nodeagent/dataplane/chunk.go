package dataplane

import (
	"encoding/binary"
	"errors"
	"fmt"
	"slices"

	"github.com/naradctl/naradctl-plane/internal/cluster"
	"github.com/naradctl/naradctl-plane/transfer/store"
)

// A chunk is one entry of the ingress queue: records from one produce request for one partition. Chunks are delivered
// and removed as a unit.
//
// The key is the prefix, topic ID, partition index and sequence number, all big-endian, so a partition's chunks are
// adjacent and in acceptance order. The value is a format byte and a record count, followed for each record by its
// time, key length, value length, key and value. Numbers are varints. There is no checksum, because Pebble has its own.
type chunk struct {
	partition cluster.PartitionID
	seq       uint64
	records   []store.Record
	// size is the value's length plus chunkOverhead. The queue's byte limits count this size.
	size uint64
	// appended is set if the owner acknowledged a direct append, so the chunk need not be queued.
	appended bool
	// overdue is set if the chunk is queued although its direct append may still be acknowledged.
	overdue *overdueAppend
}

// keyed reports whether any record has a key.
func (c *chunk) keyed() bool {
	return slices.ContainsFunc(c.records, func(r store.Record) bool { return len(r.Key) > 0 })
}

const (
	chunkFormat = 1
	// chunkOverhead accounts for a chunk's key and bookkeeping, so that byte limits also bound the number of chunks.
	chunkOverhead = 128
	// chunkBytes is the size at which records are split into another chunk. It is small enough for batches to fill
	// well, and large enough to keep the number of entries low.
	chunkBytes = 256 << 10
	// recordOverhead bounds the varints of one record.
	recordOverhead = 3 * binary.MaxVarintLen64
)

const keySuffixLen = 8 + 4 + 8

func appendChunkKey(dst, prefix []byte, p cluster.PartitionID, seq uint64) []byte {
	dst = append(dst, prefix...)
	dst = binary.BigEndian.AppendUint64(dst, uint64(p.Topic))
	dst = binary.BigEndian.AppendUint32(dst, p.Index)
	return binary.BigEndian.AppendUint64(dst, seq)
}

func parseChunkKey(prefix, key []byte) (cluster.PartitionID, uint64, error) {
	if len(key) != len(prefix)+keySuffixLen {
		return cluster.PartitionID{}, 0, fmt.Errorf("ingress key %x has %d bytes", key, len(key))
	}
	k := key[len(prefix):]
	p := cluster.PartitionID{Topic: cluster.TopicID(binary.BigEndian.Uint64(k)), Index: binary.BigEndian.Uint32(k[8:])}
	return p, binary.BigEndian.Uint64(k[12:]), nil
}

func uvarintLen(v uint64) int {
	n := 1
	for v >= 0x80 {
		v >>= 7
		n++
	}
	return n
}

// encodedLen is the exact length of a chunk's value.
func encodedLen(records []store.Record) int {
	n := 1 + uvarintLen(uint64(len(records)))
	for i := range records {
		r := &records[i]
		n += uvarintLen(uint64(r.Time)) + uvarintLen(uint64(len(r.Key))) + uvarintLen(uint64(len(r.Value))) +
			len(r.Key) + len(r.Value)
	}
	return n
}

// encodeChunk writes a chunk's value into dst, which has encodedLen bytes.
func encodeChunk(dst []byte, records []store.Record) {
	b := append(dst[:0], chunkFormat)
	b = binary.AppendUvarint(b, uint64(len(records)))
	for i := range records {
		r := &records[i]
		b = binary.AppendUvarint(b, uint64(r.Time))
		b = binary.AppendUvarint(b, uint64(len(r.Key)))
		b = binary.AppendUvarint(b, uint64(len(r.Value)))
		b = append(b, r.Key...)
		b = append(b, r.Value...)
	}
	if len(b) != len(dst) {
		panic(fmt.Sprintf("ingress chunk encoded to %d bytes, want %d", len(b), len(dst)))
	}
}

var errChunk = errors.New("ingress chunk is malformed")

// countChunk decodes the header of a chunk's value, and returns the record count and the remaining bytes.
func countChunk(b []byte) (n uint64, rest []byte, err error) {
	if len(b) == 0 || b[0] != chunkFormat {
		return 0, nil, errChunk
	}
	n, w := binary.Uvarint(b[1:])
	if w <= 0 || n > uint64(len(b)) {
		return 0, nil, errChunk
	}
	return n, b[1+w:], nil
}

// decodeChunk returns the records of a chunk's value; they alias b.
func decodeChunk(b []byte) ([]store.Record, error) {
	n, b, err := countChunk(b)
	if err != nil {
		return nil, err
	}
	next := func() uint64 {
		v, w := binary.Uvarint(b)
		if w <= 0 {
			err = errChunk
			return 0
		}
		b = b[w:]
		return v
	}
	take := func(n uint64) []byte {
		if err != nil || n > uint64(len(b)) {
			err = errChunk
			return nil
		}
		v := b[:n:n]
		b = b[n:]
		return v
	}
	records := make([]store.Record, 0, n)
	for range n {
		t, k, v := next(), next(), next()
		r := store.Record{Time: int64(t), Key: take(k), Value: take(v)}
		if err != nil {
			return nil, err
		}
		records = append(records, r)
	}
	if len(b) != 0 {
		return nil, errChunk
	}
	return records, nil
}

// chunksOf groups records by partition, in order, and cuts each group into chunks. at[i] is the
// partition index of records[i].
func chunksOf(topic cluster.TopicID, records []store.Record, at []uint32) []*chunk {
	type group struct {
		open *chunk
		size int
	}
	groups := map[uint32]*group{}
	var out []*chunk
	for i, r := range records {
		g := groups[at[i]]
		if g == nil {
			g = &group{}
			groups[at[i]] = g
		}
		n := len(r.Key) + len(r.Value) + recordOverhead
		if g.open == nil || g.size+n > chunkBytes {
			g.open, g.size = &chunk{partition: cluster.PartitionID{Topic: topic, Index: at[i]}}, 0
			out = append(out, g.open)
		}
		g.open.records = append(g.open.records, r)
		g.size += n
	}
	for _, c := range out {
		c.size = uint64(encodedLen(c.records)) + chunkOverhead
	}
	return out
}
