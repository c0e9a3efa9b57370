package partitionlog

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"slices"
	"sort"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/naradctl/naradctl-plane/internal/cluster"
	"github.com/naradctl/naradctl-plane/internal/host/blockread"
	"github.com/naradctl/naradctl-plane/transfer/store"
)

// badFrame is the error for an invalid frame at a position in a file.
type badFrame struct{ pos int64 }

func (e *badFrame) Error() string { return fmt.Sprintf("invalid record at byte %d", e.pos) }

const (
	minReadChunk   = 64 << 10
	firstReadChunk = 128 << 10
)

// readFrames calls fn for each frame in [pos, limit) of a file, until fn returns false. chunk is the size of the first
// read. Keys and values remain valid after fn returns. The error is a *badFrame if the valid frames end before limit.
// Unreadable sectors count as zeros, so they fail only the frames that they touch.
func readFrames(
	fs vfs.FS, path string, pos, limit int64, chunk int, fn func(r store.Record, start, end int64) bool,
) (err error) {
	if pos >= limit {
		return nil
	}
	f, err := fs.Open(path)
	if err != nil {
		return fmt.Errorf("read segment: %w", err)
	}
	defer func() { err = errors.Join(err, f.Close()) }()
	for want := int64(chunk); pos < limit; {
		buf := make([]byte, min(max(want, frameHeader), limit-pos))
		n, _, err := blockread.ReadZeroFilled(context.Background(), f, buf, pos)
		if err != nil && (err != io.EOF || n == 0) {
			if err == io.EOF {
				return &badFrame{pos}
			}
			return fmt.Errorf("read segment: %w", err)
		}
		buf = buf[:n]
		at := 0
		for {
			r, size, err := decodeFrame(buf[at:])
			if err != nil {
				return &badFrame{pos + int64(at)}
			}
			if size == 0 {
				break
			}
			if !fn(r, pos+int64(at), pos+int64(at+size)) {
				return nil
			}
			at += size
		}
		need, _ := frameLen(buf[at:])
		pos += int64(at)
		if short := n < cap(buf) || pos+int64(len(buf)-at) == limit; short && pos < limit {
			return &badFrame{pos} // the file or the limit ends within a frame
		}
		want = max(min(2*want, scanChunk), int64(need))
	}
	return nil
}

// Read returns records below the HWM, starting at from or at the log start if that is higher. It returns at most
// maxRecords records with at most maxBytes of keys and values in total, but always at least one record if there is any.
// The caller owns the records.
//
// The records are consecutive and include placeholders. They end before any damage; if the first one is unreadable, the
// error is a Damage.
func (l *Log) Read(from cluster.Offset, maxRecords int, maxBytes cluster.Bytes) ([]store.Record, error) {
	maxRecords = max(maxRecords, 1)
	var out []store.Record
	var bytes cluster.Bytes
	var inspected *segment
	for {
		if err := l.checkOpen(); err != nil {
			return nil, err
		}
		l.view.RLock()
		from = max(from, l.view.logStart)
		hwm := l.view.hwm
		var g *segment
		var size int64
		var end cluster.Offset
		if from < hwm {
			segs := l.view.segs
			i := sort.Search(len(segs), func(i int) bool { return segs[i].base > from }) - 1
			g, end = segs[i], hwm
			size = g.size
			if i+1 < len(segs) {
				end = segs[i+1].base
			}
		}
		l.view.RUnlock()
		if g == nil {
			return out, nil
		}
		recs, full, err := l.readSegment(g, from, min(end, hwm), end, size, maxRecords-len(out), maxBytes, &bytes,
			len(out) == 0)
		if err != nil && len(out) > 0 {
			return out, nil // the next call returns the error
		}
		if err != nil && l.LogStart() > from {
			continue // retention deleted the segment meanwhile
		}
		if suggestsDamage(err) && g != inspected {
			inspected, bytes = g, 0
			if _, err = l.inspect(context.Background(), g, nil); err == nil {
				continue
			}
		}
		if err != nil {
			return nil, err
		}
		if out == nil {
			out = recs
		} else {
			out = append(out, recs...)
		}
		if len(recs) > 0 {
			from = recs[len(recs)-1].Offset + 1
		}
		if full || len(recs) == 0 || len(out) >= maxRecords {
			return out, nil
		}
	}
}

// readSegment reads [from, to) of one segment.
func (l *Log) readSegment(
	g *segment, from, to, end cluster.Offset, size int64, maxRecords int, maxBytes cluster.Bytes,
	bytes *cluster.Bytes, first bool,
) (recs []store.Record, full bool, err error) {
	if err := l.ensureKnown(g, end); err != nil {
		return nil, false, err
	}
	l.view.RLock()
	pos := g.idx.locate(g.base, from)
	found := g.survey
	l.view.RUnlock()
	if found != nil {
		pos = found.idx.locate(g.base, from)
		if i := sort.Search(len(found.damage),
			func(i int) bool { return found.damage[i].To > from }); i < len(found.damage) {
			d := found.damage[i]
			if d.From <= from {
				return nil, false, d
			}
			size = d.Position
		} else {
			size = max(size, found.size)
		}
	}
	// maxBytes is only an upper bound and rarely reached, so start with a small read and grow it as needed.
	chunk := int(min(max(int64(maxBytes-min(*bytes, maxBytes)), minReadChunk), firstReadChunk))
	next, began := cluster.Offset(0), false
	gap := int64(-1)
	err = readFrames(l.store.reads, l.path(g.name), pos, size, chunk, func(r store.Record, start, _ int64) bool {
		if began && r.Offset != next || !began && r.Offset > from {
			gap = start
			return false
		}
		next, began = r.Offset+1, true
		if r.Offset < from {
			return true
		}
		if r.Offset >= to {
			return false
		}
		n := cluster.Bytes(len(r.Key) + len(r.Value))
		if (!first || len(recs) > 0) && *bytes+n > maxBytes {
			full = true
			return false
		}
		*bytes += n
		recs = append(recs, r)
		return len(recs) < maxRecords
	})
	switch {
	case err != nil && !slices.Contains(l.segments(), g):
		// Retention removed the segment, and the sweeper may have truncated it during the read.
		return nil, false, fmt.Errorf("read segment %s: %w", g.name, os.ErrNotExist)
	case gap >= 0:
		return nil, false, &badFrame{gap}
	case err == nil && len(recs) == 0 && !full:
		return nil, false, &badFrame{size}
	case err != nil:
		return nil, false, err
	}
	return recs, full, nil
}
