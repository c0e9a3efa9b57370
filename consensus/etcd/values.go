package etcd

import (
	"context"
	"errors"
	"fmt"
	"io"

	"github.com/zeebo/xxh3"
)

// maxParts bounds the chunks of one command, which limits it to 128 MiB.
const maxParts = 256

// errPartMissing means that a chunk was deleted because a newer snapshot supersedes it.
var errPartMissing = errors.New("a part is missing")

func partKey(prefix string, i int) string { return fmt.Sprintf("%s%08d", prefix, i) }

// valueWriter splits a stream into chunks of at most maxValue bytes.
type valueWriter struct {
	put   func(i int, value []byte) error
	buf   []byte
	parts int
	bytes int64
	hash  xxh3.Hasher
}

func (w *valueWriter) Write(p []byte) (int, error) {
	total := len(p)
	_, _ = w.hash.Write(p)
	for len(p) > 0 {
		n := min(len(p), maxValue-len(w.buf))
		w.buf, p = append(w.buf, p[:n]...), p[n:]
		if len(w.buf) == maxValue {
			if err := w.flush(); err != nil {
				return total - len(p), err
			}
		}
	}
	return total, nil
}

// flush writes the buffered data as a chunk.
func (w *valueWriter) flush() error {
	if len(w.buf) == 0 {
		return nil
	}
	if err := w.put(w.parts, w.buf); err != nil {
		return err
	}
	w.parts++
	w.bytes += int64(len(w.buf))
	w.buf = w.buf[:0]
	return nil
}

// valueReader reads the chunks written by a valueWriter as one stream.
type valueReader struct {
	ctx    context.Context
	b      *Backend
	prefix string
	parts  int
	next   int
	rest   []byte
	// If want is set, hash must equal it at the end of the stream.
	hash xxh3.Hasher
	want *uint64
}

func (r *valueReader) Read(p []byte) (int, error) {
	for len(r.rest) == 0 {
		if r.next == r.parts {
			if sum := r.hash.Sum64(); r.want != nil && sum != *r.want {
				return 0, fmt.Errorf("%s has digest %016x, expected %016x", r.prefix, sum, *r.want)
			}
			return 0, io.EOF
		}
		resp, err := r.b.get(r.ctx, partKey(r.prefix, r.next))
		if err != nil {
			return 0, err
		}
		if len(resp.Kvs) == 0 {
			return 0, fmt.Errorf("%w: %s", errPartMissing, partKey(r.prefix, r.next))
		}
		r.rest = resp.Kvs[0].Value
		_, _ = r.hash.Write(r.rest)
		r.next++
	}
	n := copy(p, r.rest)
	r.rest = r.rest[n:]
	return n, nil
}
