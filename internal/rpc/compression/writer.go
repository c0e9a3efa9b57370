package compression

import (
	"io"
	"time"
)

// writer turns a stream into frames. While it compresses, it collects writes into blocks, so the caller must flush.
type writer struct {
	out      io.Writer
	rate     func() float64
	governor governor
	// pending is the start of a block, in block. block is nil between blocks.
	pending []byte
	block   *buffer
	// lastSent is when the previous frame was written.
	lastSent time.Time
}

func (w *writer) Write(p []byte) (written int, err error) {
	for written < len(p) && err == nil {
		rest, rate := p[written:], w.rate()
		size := maxBlock
		if slow(rate) {
			size = blockSize(rate)
		}
		n := min(len(rest), max(0, size-len(w.pending)))
		written += n
		if w.block == nil && (n == size || !slow(rate)) {
			err = w.send(rest[:n])
			continue
		}
		if w.block == nil {
			w.block = buffers.Get().(*buffer)
			w.pending = w.block[:0]
		}
		if w.pending = append(w.pending, rest[:n]...); len(w.pending) >= size {
			err = w.flush()
		}
	}
	return written, err
}

// flush sends the incomplete block, if there is one.
func (w *writer) flush() error {
	if w.block == nil {
		return nil
	}
	defer func() {
		buffers.Put(w.block)
		w.block, w.pending = nil, nil
	}()
	return w.send(w.pending)
}

// send writes one block as one frame.
func (w *writer) send(block []byte) error {
	start, rate := time.Now(), w.rate()
	h := header{original: len(block), idle: start.Sub(w.lastSent)}
	frame := buffers.Get().(*buffer)
	defer buffers.Put(frame)
	payload := block
	if level := w.governor.choose(len(block), rate); level != nil && acquireEncoder(len(block), rate) {
		encoded := level.encode(frame[headerSize:headerSize], block)
		<-encoders
		if w.governor.compressed(len(block), len(encoded), time.Since(start), rate) {
			h.codec, payload = level.codec, encoded
		}
	}
	h.payload = copy(frame[headerSize:], payload)
	h.put(frame[:])
	_, err := w.out.Write(frame[:headerSize+h.payload])
	w.lastSent = time.Now()
	return err
}

// acquireEncoder takes a slot of encoders, and reports whether it succeeded. The wait is limited to half of the time
// that sending the block uncompressed would take.
func acquireEncoder(size int, rate float64) bool {
	limit := time.NewTimer(time.Duration(float64(size) / rate / 2 * float64(time.Second)))
	defer limit.Stop()
	select {
	case encoders <- struct{}{}:
		return true
	case <-limit.C:
		return false
	}
}
