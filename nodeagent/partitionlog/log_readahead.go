package partitionlog

import "github.com/cockroachdb/pebble/v2/vfs"

const (
	// readAheadWindow is how far the disk may be ahead of the reader.
	readAheadWindow = 8 << 20
	// readAheadStep is the size of one hint. Linux shortens a hint to the device's largest request.
	readAheadStep = 512 << 10
)

// readAhead keeps the disk busy while a segment is read from its start with Log.Read. The kernel's own read-ahead stays
// small, because each Read opens the file again. It gives only hints, so it ignores errors.
type readAhead struct {
	store           *Store
	file            vfs.File // nil if it could not be opened
	read, requested int64
}

func (l *Log) readAhead(g *segment) *readAhead {
	r := &readAhead{store: l.store}
	if f, err := l.store.reads.Open(l.path(g.name)); err == nil {
		r.file = f
	}
	return r
}

// advance notes that n more bytes were read, and prefetches the next window, unless the pacer is yielding to clients.
func (r *readAhead) advance(n int) {
	r.read += int64(n)
	if r.file == nil || r.store.opts.Pacer.Yields() {
		return
	}
	for r.requested = max(r.requested, r.read); r.requested < r.read+readAheadWindow; r.requested += readAheadStep {
		_ = r.file.Prefetch(r.requested, readAheadStep)
	}
}

func (r *readAhead) close() {
	if r.file != nil {
		_ = r.file.Close() // read-only
	}
}
