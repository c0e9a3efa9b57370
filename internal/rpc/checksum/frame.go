package checksum

import (
	"encoding/binary"
	"errors"
	"fmt"
	"hash/crc32"
	"io"
	"slices"
)

const (
	headerSize = 11
	// maxPayload is small, because the receiver can pass on nothing before a frame is complete.
	maxPayload = 16 << 10
)

// kind is the type of a frame. The values are part of the protocol.
type kind byte

const (
	kindData kind = iota + 1
	kindEnd
	// kindRejected ends a stream because the sender has received damaged data in the other direction.
	kindRejected
)

// ErrDamaged means that a stream differs from what was sent. No byte of the damage has been passed on.
var ErrDamaged = errors.New("checksum mismatch")

var errRejected = fmt.Errorf("%w in the bytes that the other side received", ErrDamaged)

var castagnoli = crc32.MakeTable(crc32.Castagnoli)

// encoder turns one direction of a stream into frames.
type encoder struct{ sum uint32 }

// appendData appends the frames of p to dst.
func (e *encoder) appendData(dst, p []byte) []byte {
	for payload := range slices.Chunk(p, maxPayload) {
		e.sum = crc32.Update(e.sum, castagnoli, payload)
		dst = append(e.appendHeader(dst, kindData, len(payload)), payload...)
	}
	return dst
}

func (e *encoder) appendHeader(dst []byte, k kind, size int) []byte {
	start := len(dst)
	dst = binary.BigEndian.AppendUint16(append(dst, byte(k)), uint16(size))
	dst = binary.BigEndian.AppendUint32(dst, e.sum)
	return binary.BigEndian.AppendUint32(dst, crc32.Checksum(dst[start:], castagnoli))
}

// decoder turns frames into one direction of a stream.
type decoder struct {
	// report is called when err changes.
	report func(error)
	// err is why the stream has ended: io.EOF, io.ErrUnexpectedEOF or ErrDamaged.
	err error

	// header holds the received part of the current frame's header. missing counts the payload bytes still to come.
	header  []byte
	missing int
	// data holds the payloads that were not taken yet. Those before verified have passed the check.
	data     []byte
	verified int
	// sum and offset are the checksum and the length of all verified payloads.
	sum    uint32
	offset uint64
}

// feed decodes the next bytes of the frames.
func (d *decoder) feed(p []byte) {
	for len(p) > 0 && d.err == nil {
		if n := min(len(p), headerSize-len(d.header)); n > 0 {
			d.header, p = append(d.header, p[:n]...), p[n:]
			if len(d.header) < headerSize || !d.beginFrame() {
				return
			}
		}
		n := min(len(p), d.missing)
		d.data, p = append(d.data, p[:n]...), p[n:]
		if d.missing -= n; d.missing == 0 {
			d.endFrame()
		}
	}
	if len(p) > 0 && errors.Is(d.err, io.EOF) {
		d.damaged()
	}
}

// beginFrame reports whether a complete header is valid.
func (d *decoder) beginFrame() bool {
	k, size := kind(d.header[0]), int(binary.BigEndian.Uint16(d.header[1:]))
	intact := binary.BigEndian.Uint32(d.header[7:]) == crc32.Checksum(d.header[:7], castagnoli)
	if !intact || k < kindData || k > kindRejected || size > maxPayload || (size > 0) != (k == kindData) {
		d.damaged()
		return false
	}
	d.missing = size
	return true
}

func (d *decoder) endFrame() {
	payload := d.data[d.verified:]
	if d.sum = crc32.Update(d.sum, castagnoli, payload); d.sum != binary.BigEndian.Uint32(d.header[3:]) {
		d.damaged()
		return
	}
	switch kind(d.header[0]) {
	case kindData:
		d.verified, d.offset = len(d.data), d.offset+uint64(len(payload))
	case kindEnd:
		d.end(io.EOF)
	case kindRejected:
		d.end(errRejected)
	}
	d.header = d.header[:0]
}

// ready returns the verified bytes. They are valid until discard.
func (d *decoder) ready() []byte { return d.data[:d.verified] }

// discard drops the first n verified bytes.
func (d *decoder) discard(n int) {
	d.data = d.data[:copy(d.data, d.data[n:])]
	d.verified -= n
}

// endOfFrames records that no more frames will arrive.
func (d *decoder) endOfFrames() {
	if d.err == nil {
		d.end(io.ErrUnexpectedEOF)
	}
}

func (d *decoder) damaged() { d.end(fmt.Errorf("%w after %d bytes", ErrDamaged, d.offset)) }

func (d *decoder) end(err error) {
	d.err = err
	d.report(err)
}
