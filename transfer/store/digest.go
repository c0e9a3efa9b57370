package store

import (
	"errors"
	"io"
	"slices"
	"sync"

	"github.com/zeebo/xxh3"
)

// Digests are those of a file's blocks, as File.Blocks has them, kept while it grows. A copy of one that only grows
// stays as it is.
type Digests struct {
	whole []uint64
	last  xxh3.Hasher
	part  int64 // how much of the last block there is
}

// DigestsAfter are those of a file that begins with whole blocks of these digests.
func DigestsAfter(whole []uint64) Digests { return Digests{whole: slices.Clone(whole)} }

// Add takes what comes next.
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

// Blocks are all of them, the last one as far as it goes, in a slice of the caller's. It is never nil: that means "not
// known".
func (d *Digests) Blocks() []uint64 {
	out := make([]uint64, len(d.whole), len(d.whole)+1)
	copy(out, d.whole)
	if d.part > 0 {
		out = append(out, d.last.Sum64())
	}
	return out
}

// Block is one of Blocks.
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

// AddZeros is Add of n zero bytes. Whole blocks are not hashed.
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

// AddSparse is AddFrom without reading the holes, which must not extend beyond end.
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

// AddFrom adds what r has from at to end.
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

// ReadAgain takes the digests anew of the blocks that end with to, or in which the file ends there. A block of which
// only the beginning was written has a digest that equals none.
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
