package compression

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"os"
	"runtime"
	"testing"
	"testing/iotest"

	"github.com/klauspost/compress/s2"
)

// records returns text that compresses like JSON.
func records(size int) []byte {
	random := rand.New(rand.NewPCG(1, 2))
	var text []byte
	for len(text) < size {
		text = fmt.Appendf(text, `{"order":%d,"status":"shipped","currency":"EUR","cents":%d}`+"\n",
			len(text), random.IntN(1000))
	}
	return text[:size]
}

func noise(size int) []byte {
	data := make([]byte, size)
	_, _ = rand.NewChaCha8([32]byte{}).Read(data) // it never fails
	return data
}

func newReader(in io.Reader) *reader { return &reader{in: in, measured: func(sample) {}} }

// framed returns the frames for data that is written at once.
func framed(t testing.TB, data []byte, rate float64) []byte {
	var wire bytes.Buffer
	w := &writer{out: &wire, rate: func() float64 { return rate }}
	if _, err := w.Write(data); err != nil {
		t.Fatal(err)
	}
	if err := w.flush(); err != nil {
		t.Fatal(err)
	}
	return wire.Bytes()
}

func frameOf(h header, payload []byte) []byte {
	frame := make([]byte, headerSize)
	h.payload = len(payload)
	h.put(frame)
	return append(frame, payload...)
}

// unsteady returns short reads, and misses a deadline now and then.
type unsteady struct {
	in     io.Reader
	random *rand.Rand
}

func (u unsteady) Read(p []byte) (int, error) {
	if u.random.IntN(4) == 0 {
		return 0, os.ErrDeadlineExceeded
	}
	return u.in.Read(p[:min(len(p), 1+u.random.IntN(1<<u.random.IntN(18)))])
}

func TestStreamsArriveUnchanged(t *testing.T) {
	sources := [][]byte{records(1 << 20), noise(1 << 20), make([]byte, 1<<20)}
	rates := []float64{0, 1, 100e3, 10e6, 100e6, 1e9}
	for seed := range uint64(30) {
		random := rand.New(rand.NewPCG(seed, 0))
		var sent, wire bytes.Buffer
		// The rate changes at any moment, also within a block.
		w := &writer{out: &wire, rate: func() float64 { return rates[random.IntN(len(rates))] }}
		for range 12 {
			part := sources[random.IntN(len(sources))][:random.IntN(1<<(10+random.IntN(11)))]
			sent.Write(part)
			if n, err := w.Write(part); n != len(part) || err != nil {
				t.Fatalf("seed %d: wrote %d of %d bytes: %v", seed, n, len(part), err)
			}
		}
		if err := w.flush(); err != nil {
			t.Fatal(err)
		}
		r := newReader(unsteady{&wire, random})
		var received bytes.Buffer
		err := os.ErrDeadlineExceeded
		for errors.Is(err, os.ErrDeadlineExceeded) {
			_, err = received.ReadFrom(r)
		}
		if err != nil || !bytes.Equal(received.Bytes(), sent.Bytes()) {
			t.Fatalf("seed %d: received %d of %d bytes, or other bytes: %v", seed, received.Len(), sent.Len(), err)
		}
	}
}

func TestReaderContract(t *testing.T) {
	data := append(records(40<<10), noise(20<<10)...)
	if err := iotest.TestReader(newReader(bytes.NewReader(framed(t, data, 1))), data); err != nil {
		t.Fatal(err)
	}
}

func TestSizeOnTheWire(t *testing.T) {
	const size = 1 << 20
	for _, c := range []struct {
		name     string
		data     []byte
		rate     float64
		min, max int
	}{
		{"records on a slow network", records(size), 100e3, 0, size / 4},
		{"records on a fast network", records(size), 1e9, size, size + size/1000},
		{"records before any report", records(size), 0, size, size + size/1000},
		{"random data", noise(size), 100e3, size, size + size/1000},
		{"a small write", records(minBlock - 1), 100e3, minBlock, minBlock + headerSize},
	} {
		if got := len(framed(t, c.data, c.rate)); got < c.min || got > c.max {
			t.Errorf("%s: %d bytes, want %d to %d", c.name, got, c.min, c.max)
		}
	}
}

func TestBusyEncodersDoNotDelayABlock(t *testing.T) {
	for range cap(encoders) {
		encoders <- struct{}{}
		defer func() { <-encoders }()
	}
	if got := len(framed(t, records(minBlock), 100e6)); got != headerSize+minBlock {
		t.Errorf("sent %d bytes, want the original", got)
	}
}

func TestTruncatedFrameIsAnError(t *testing.T) {
	for _, data := range [][]byte{records(minBlock), records(100)} {
		wire := framed(t, data, 1)
		for length := 1; length < len(wire); length++ {
			_, err := io.ReadAll(newReader(iotest.DataErrReader(bytes.NewReader(wire[:length]))))
			if !errors.Is(err, io.ErrUnexpectedEOF) {
				t.Fatalf("%d of %d bytes: %v", length, len(wire), err)
			}
		}
	}
}

func malformedFrames() map[string][]byte {
	bomb, block := make([]byte, 16<<20), records(1000)
	return map[string][]byte{
		"empty":              frameOf(header{}, nil),
		"unknown codec":      frameOf(header{codec: 3, original: 1}, []byte{0}),
		"too large":          frameOf(header{codec: codecS2, original: maxBlock + 1}, []byte{0}),
		"sizes differ":       frameOf(header{original: 2}, []byte{0}),
		"not s2":             frameOf(header{codec: codecS2, original: 100}, []byte{100, 0xff, 0xff}),
		"not zstd":           frameOf(header{codec: codecZstd, original: 100}, []byte{1, 2, 3}),
		"s2 expands":         frameOf(header{codec: codecS2, original: maxBlock}, s2.Encode(nil, bomb)),
		"zstd expands":       frameOf(header{codec: codecZstd, original: maxBlock}, levels[1].encode(nil, bomb)),
		"zstd is too short":  frameOf(header{codec: codecZstd, original: 1001}, levels[1].encode(nil, block)),
		"zstd is too long":   frameOf(header{codec: codecZstd, original: 999}, levels[1].encode(nil, block)),
		"s2 has another end": frameOf(header{codec: codecS2, original: 999}, s2.Encode(nil, block)),
	}
}

func TestMalformedFramesFailInBoundedMemory(t *testing.T) {
	zstdDecoder()
	for name, frame := range malformedFrames() {
		var before, after runtime.MemStats
		runtime.ReadMemStats(&before)
		r := newReader(bytes.NewReader(frame))
		// A second read must not continue after the damage.
		for range 2 {
			if n, err := r.Read(make([]byte, 10)); n > 0 || !errors.Is(err, errMalformed) {
				t.Errorf("%s: read %d bytes: %v", name, n, err)
			}
		}
		if runtime.ReadMemStats(&after); after.TotalAlloc-before.TotalAlloc > 4<<20 {
			t.Errorf("%s: allocated %d bytes", name, after.TotalAlloc-before.TotalAlloc)
		}
	}
}

func FuzzReader(f *testing.F) {
	for _, frame := range malformedFrames() {
		f.Add(frame)
	}
	block := records(1000)
	for _, l := range levels {
		f.Add(frameOf(header{codec: l.codec, original: len(block)}, l.encode(nil, block)))
	}
	f.Fuzz(func(t *testing.T, wire []byte) {
		whole, wholeErr := io.ReadAll(newReader(bytes.NewReader(wire)))
		if len(whole) > len(wire)/(headerSize+1)*maxBlock {
			t.Fatalf("%d bytes became %d", len(wire), len(whole))
		}
		split, splitErr := io.ReadAll(newReader(iotest.OneByteReader(bytes.NewReader(wire))))
		if !bytes.Equal(whole, split) || (wholeErr == nil) != (splitErr == nil) {
			t.Fatalf("at once: %d bytes, %v; byte by byte: %d bytes, %v", len(whole), wholeErr, len(split), splitErr)
		}
	})
}
