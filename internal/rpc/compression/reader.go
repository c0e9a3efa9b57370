package compression

import (
	"errors"
	"io"
	"time"
)

// reader turns frames into a stream. A failed Read keeps what it has received, so one may follow a missed deadline.
type reader struct {
	in io.Reader
	// measured is called for each large frame.
	measured func(sample)
	// lastEnd is when the previous frame was complete, or the stream began.
	lastEnd time.Time

	// The current frame. received counts the bytes of its header, and then of its payload.
	rawHeader [headerSize]byte
	header    header
	inPayload bool
	received  int
	wait      time.Duration
	payload   *buffer

	// unread is the rest of the last decompressed frame, in block.
	unread []byte
	block  *buffer
}

func (r *reader) Read(p []byte) (int, error) {
	if len(p) == 0 {
		return 0, nil
	}
	if len(r.unread) == 0 {
		if err := r.readHeader(); err != nil {
			return 0, err
		}
		if r.header.codec == codecNone {
			return r.readUncompressed(p)
		}
		if err := r.decompress(); err != nil {
			return 0, err
		}
	}
	n := copy(p, r.unread)
	if r.unread = r.unread[n:]; len(r.unread) == 0 {
		buffers.Put(r.block)
		r.block = nil
	}
	return n, nil
}

// readHeader reads the next header, unless a frame is incomplete.
func (r *reader) readHeader() (err error) {
	if r.inPayload {
		return nil
	}
	if err := r.fill(r.rawHeader[:]); err != nil {
		return err
	}
	if r.header, err = parseHeader(r.rawHeader[:]); err != nil {
		return err
	}
	r.inPayload, r.received = true, 0
	return nil
}

func (r *reader) readUncompressed(p []byte) (int, error) {
	n, err := r.receive(p[:min(len(p), r.header.payload-r.received)])
	if r.received == r.header.payload {
		r.endFrame()
		return n, nil // the next Read repeats an error
	}
	return n, err
}

func (r *reader) decompress() (err error) {
	if r.payload == nil {
		r.payload = buffers.Get().(*buffer)
	}
	payload := r.payload[:r.header.payload]
	if err := r.fill(payload); err != nil {
		return err
	}
	r.block = buffers.Get().(*buffer)
	if r.unread, err = r.header.decode(r.block[:], payload); err != nil {
		return err
	}
	buffers.Put(r.payload)
	r.payload = nil
	r.endFrame()
	return nil
}

func (r *reader) endFrame() {
	now, h := time.Now(), r.header
	if h.original >= minBlock {
		r.measured(sample{bytes: h.payload, elapsed: now.Sub(r.lastEnd) - h.idle, wait: max(0, r.wait-h.idle)})
	}
	r.inPayload, r.received, r.wait, r.lastEnd = false, 0, 0, now
}

// fill reads until part, the header or the payload, is complete.
func (r *reader) fill(part []byte) error {
	for r.received < len(part) {
		if _, err := r.receive(part[r.received:]); err != nil && r.received < len(part) {
			return err
		}
	}
	return nil
}

// receive reads once. The stream may end only between frames.
func (r *reader) receive(p []byte) (int, error) {
	start := time.Now()
	n, err := r.in.Read(p)
	r.wait += time.Since(start)
	r.received += n
	if errors.Is(err, io.EOF) && (r.inPayload || r.received > 0) {
		err = io.ErrUnexpectedEOF
	}
	return n, err
}
