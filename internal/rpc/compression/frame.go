package compression

import (
	"encoding/binary"
	"errors"
	"fmt"
	"math"
	"runtime"
	"sync"
	"time"

	"github.com/klauspost/compress/s2"
	"github.com/klauspost/compress/zstd"
)

const (
	headerSize = 13
	// maxBlock bounds a frame, both before and after decompression.
	maxBlock = 256 << 10
	// minBlock is the size below which a block is neither compressed nor measured. Such blocks are acknowledgements or
	// the latest few writes of a database, and matter only by their latency.
	minBlock = 16 << 10
)

// codec identifies the format of a payload. The values are part of the protocol.
type codec byte

const (
	codecNone codec = iota
	codecS2
	codecZstd
)

var errMalformed = errors.New("malformed compressed frame")

type header struct {
	codec             codec
	original, payload int
	idle              time.Duration
}

func (h header) put(b []byte) {
	b[0] = byte(h.codec)
	binary.BigEndian.PutUint32(b[1:], uint32(h.original))
	binary.BigEndian.PutUint32(b[5:], uint32(h.payload))
	binary.BigEndian.PutUint32(b[9:], uint32(min(h.idle.Microseconds(), math.MaxUint32)))
}

func parseHeader(b []byte) (header, error) {
	original, payload := binary.BigEndian.Uint32(b[1:]), binary.BigEndian.Uint32(b[5:])
	h := header{
		codec: codec(b[0]), original: int(original), payload: int(payload),
		idle: time.Duration(binary.BigEndian.Uint32(b[9:])) * time.Microsecond,
	}
	sizesValid := 0 < payload && payload <= original && original <= maxBlock
	if !sizesValid || h.codec > codecZstd || h.codec == codecNone && payload != original {
		return h, fmt.Errorf("%w: codec %d, %d bytes for %d", errMalformed, h.codec, payload, original)
	}
	return h, nil
}

// buffers hold a block, or a frame with a block that grew when it was compressed.
var buffers = sync.Pool{New: func() any { return new(buffer) }}

type buffer [headerSize + maxBlock + 1<<10]byte

// level is a way to compress.
type level struct {
	codec codec
	// encode returns the compressed src, in dst if it fits. dst is empty.
	encode func(dst, src []byte) []byte
}

// levels is ordered from the fastest to the strongest.
var levels = []level{
	{codecS2, func(dst, src []byte) []byte { return s2.Encode(dst[:cap(dst)], src) }},
	{codecZstd, zstdEncoder(zstd.SpeedFastest)},
	{codecZstd, zstdEncoder(zstd.SpeedBetterCompression)},
}

// encoders is a semaphore that leaves half of the CPUs to the host's services.
var encoders = make(chan struct{}, min(8, max(1, runtime.GOMAXPROCS(0)/2)))

func zstdEncoder(speed zstd.EncoderLevel) func(dst, src []byte) []byte {
	encoder := sync.OnceValue(func() *zstd.Encoder {
		// The options are constant and valid.
		e, _ := zstd.NewWriter(nil, zstd.WithEncoderLevel(speed), zstd.WithWindowSize(maxBlock),
			zstd.WithEncoderConcurrency(cap(encoders)))
		return e
	})
	return func(dst, src []byte) []byte { return encoder().EncodeAll(src, dst) }
}

var zstdDecoder = sync.OnceValue(func() *zstd.Decoder {
	// The options are constant and valid.
	d, _ := zstd.NewReader(nil, zstd.WithDecoderMaxMemory(maxBlock), zstd.WithDecoderMaxWindow(maxBlock),
		zstd.WithDecodeAllCapLimit(true))
	return d
})

// decode decompresses a payload into dst, and fails unless the result has the size in the header.
func (h header) decode(dst, payload []byte) (out []byte, err error) {
	if h.codec == codecZstd {
		out, err = zstdDecoder().DecodeAll(payload, dst[:0])
	} else if n, _ := s2.DecodedLen(payload); n == h.original { // s2 would allocate whatever the payload announces
		out, err = s2.Decode(dst, payload)
	}
	if err != nil || len(out) != h.original {
		return nil, errors.Join(errMalformed, err)
	}
	return out, nil
}
