package redis

import (
	"strings"
	"testing"
)

const (
	streamedWrite = "*3\r\n$3\r\nset\r\n$1\r\nk\r\n$4\r\nping\r\n"
	streamedPing  = "*1\r\n$4\r\nPING\r\n"
	streamedAck   = "*3\r\n$8\r\nREPLCONF\r\n$6\r\nGETACK\r\n$1\r\n*\r\n"
)

func TestLastWriteSkipsOnlyKeepalives(t *testing.T) {
	const end = 1000
	for tail, want := range map[string]int{
		"":                              0,
		streamedPing[5:] + streamedPing: 0,
		streamedAck + streamedPing:      0,
		streamedPing + streamedWrite:    end,
		streamedWrite + streamedPing + streamedAck + streamedPing: end - 2*len(streamedPing) - len(streamedAck),
	} {
		if got := lastWrite([]byte(tail), end); got != uint64(want) {
			t.Errorf("%q: got %d, want %d", tail, got, want)
		}
	}
}

func FuzzLastWrite(f *testing.F) {
	f.Add(streamedPing, uint8(3))
	f.Fuzz(func(t *testing.T, earlier string, pings uint8) {
		written := earlier + streamedWrite
		tail := written + strings.Repeat(streamedPing, int(pings))
		if got := lastWrite([]byte(tail), uint64(len(tail))); got != uint64(len(written)) {
			t.Errorf("got %d, want %d", got, len(written))
		}
		if got := lastWrite([]byte(earlier), uint64(len(earlier))); got > uint64(len(earlier)) {
			t.Errorf("got %d, beyond the end", got)
		}
	})
}
