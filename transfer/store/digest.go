package store

import (
	"errors"
	"io"
	"slices"
	"sync"

	"github.com/zeebo/xxh3"
)

// Digests computes a growing file's block digests incrementally, in the form of File.Blocks. A copy of the value stays
// valid as long as the original is only appended to.
type Digests struct {
	whole []uint64
	last  xxh3.Hasher
	part  int64 // length of the partial last block
}

// DigestsAfter returns the Digests of a file that starts with whole blocks that have the given digests.
func DigestsAfter(whole []uint64) Digests { return Digests{whole: slices.Clone(whole)} }

// Add appends the file's next bytes.
func (d *Digests) Add(b []byte) {
	for len(b) > 0 {
		n := min(int64(len(b)), BlockSize-d.part)
		_, _ = d.last.Write(b[:n]) // never fails
		d.part += n
		if d.part == BlockSize {
			d.whole = append(d.whole, d.last.Sum64())
			d.last.Reset()
			d.part = 0
		}
		b = b[n:]
	}
}

// Blocks returns a new slice with all digests, including that of a partial last block. It is never nil, because a nil
// File.Blocks means "unknown".
func (d *Digests) Blocks() []uint64 {
	out := make([]uint64, len(d.whole), len(d.whole)+1)
	copy(out, d.whole)
	if d.part > 0 {
		out = append(out, d.last.Sum64())
	}
	return out
}

// Block returns the digest of block i.
func (d *Digests) Block(i int) uint64 {
	if i < len(d.whole) {
		return d.whole[i]
	}
	return d.last.Sum64()
}

// SetBlock replaces the digest of a whole block.
func (d *Digests) SetBlock(i int, digest uint64) { d.whole[i] = digest }

var (
	blockBuffers = sync.Pool{New: func() any { return new([BlockSize]byte) }}
	zeroBlock    [BlockSize]byte
	zeroDigest   = sync.OnceValue(func() uint64 { return xxh3.Hash(zeroBlock[:]) })
)

// ZeroDigest returns the digest of a whole block of zeros.
func ZeroDigest() uint64 { return zeroDigest() }

// AddZeros appends n zero bytes. Whole blocks of zeros use a precomputed digest.
func (d *Digests) AddZeros(n int64) {
	for n > 0 {
		step := min(n, BlockSize-d.part)
		if step == BlockSize {
			d.whole = append(d.whole, ZeroDigest())
		} else {
			d.Add(zeroBlock[:step])
		}
		n -= step
	}
}

// Zeros returns the number of bytes in whole blocks of zeros.
func (d *Digests) Zeros() (n int64) {
	for _, digest := range d.whole {
		if digest == ZeroDigest() {
			n += BlockSize
		}
	}
	return n
}

// AddSparse appends the range [at, end) of r, taking holes as zeros without reading them. No hole may
// extend beyond end.
func (d *Digests) AddSparse(r io.ReaderAt, at, end int64, holes []Hole) error {
	for _, h := range holes {
		if h.To <= at {
			continue
		}
		if err := d.AddFrom(r, at, h.From); err != nil {
			return err
		}
		d.AddZeros(h.To - max(at, h.From))
		at = h.To
	}
	return d.AddFrom(r, at, end)
}

// AddFrom appends the range [at, end) of r.
func (d *Digests) AddFrom(r io.ReaderAt, at, end int64) error {
	buf := blockBuffers.Get().(*[BlockSize]byte)
	defer blockBuffers.Put(buf)
	for at < end {
		n, err := r.ReadAt(buf[:min(BlockSize, end-at)], at)
		d.Add(buf[:n])
		at += int64(n)
		if at < end && errors.Is(err, io.EOF) {
			return io.ErrUnexpectedEOF
		}
		if err != nil && !errors.Is(err, io.EOF) {
			return err
		}
	}
	return nil
}

// ReadAgain recomputes the digests of the blocks that overlap the rewritten range [from, to), in a file of the given
// size. If the range ends before its last block does, that block gets a placeholder digest that matches nothing.
func (d *Digests) ReadAgain(r io.ReaderAt, from, to, size int64) error {
	for at := from / BlockSize * BlockSize; at < to; at += BlockSize {
		i, end := at/BlockSize, min(at+BlockSize, size)
		var one Digests
		if to >= end {
			if err := one.AddFrom(r, at, end); err != nil {
				return err
			}
		} else {
			_, _ = one.last.WriteString("unfinished")
			one.part = end - at
		}
		if i < int64(len(d.whole)) {
			d.whole[i] = one.Block(0)
		} else {
			d.last, d.part = one.last, one.part
		}
	}
	return nil
}
