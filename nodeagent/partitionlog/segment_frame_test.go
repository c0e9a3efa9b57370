package partitionlog

import (
	"encoding/binary"
	"errors"
	"hash/crc32"
	"math"
	"testing"

	"github.com/naradctl/naradctl-plane/transfer/store"
)

// A fuzzer does not reach these checks, because it cannot produce the checksum.
func TestMalformedFrameWithAValidChecksumIsRefused(t *testing.T) {
	const wordAt, keyLengthAt = 4, FrameOverhead - 4
	for name, c := range map[string]struct {
		at    int
		value uint32
	}{
		"key longer than the frame": {keyLengthAt, 3},
		"largest key length":        {keyLengthAt, math.MaxUint32},
		"newer version":             {wordAt, (frameVersion+1)<<24 | (frameFixed + 2)},
	} {
		b := appendFrame(nil, 0, &store.Record{Key: []byte("k"), Value: []byte("v")})
		binary.LittleEndian.PutUint32(b[c.at:], c.value)
		binary.LittleEndian.PutUint32(b, crc32.Checksum(b[wordAt:], castagnoli))
		if _, _, err := decodeFrame(b); !errors.Is(err, errBadFrame) {
			t.Errorf("%s: got %v, want %v", name, err, errBadFrame)
		}
	}
}
