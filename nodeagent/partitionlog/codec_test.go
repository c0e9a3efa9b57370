package partitionlog

import (
	"bytes"
	"encoding/binary"
	"hash/crc32"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/naradctl/naradctl-plane/internal/cluster"
	"github.com/naradctl/naradctl-plane/test/rig/must"
	"github.com/naradctl/naradctl-plane/transfer/store"
)

func FuzzFrame(f *testing.F) {
	for _, r := range []store.Record{
		{}, {Offset: 1, Time: 2, Key: []byte("k"), Value: []byte("v")}, {
			Offset: 1 << 60, Time: -5, Value: make([]byte, 300),
		},
	} {
		f.Add(appendFrame(nil, r.Offset, &r))
	}
	f.Add([]byte{0, 0, 0, 0, 20, 0, 0, 1})
	f.Fuzz(func(t *testing.T, b []byte) {
		r, n, err := decodeFrame(b)
		if err != nil || n == 0 {
			return
		}
		if again := appendFrame(nil, r.Offset, &r); !bytes.Equal(again, b[:n]) {
			t.Fatalf("decoded %+v of %x, encoded is %x", r, b[:n], again)
		}
		for cut := range n {
			if _, m, err := decodeFrame(b[:cut]); m != 0 || err != nil {
				t.Fatalf("%d of %d bytes: got length %d, error %v; want more to be asked for", cut, n, m, err)
			}
		}
	})
}

// The checker's result must not depend on how its input is split into writes.
func FuzzChecker(f *testing.F) {
	var log []byte
	for i := range 5 {
		log = appendFrame(log, cluster.Offset(i), &store.Record{Time: int64(i), Value: make([]byte, i*30)})
	}
	f.Add(log, uint8(7))
	f.Add(append(bytes.Clone(log), 1, 2, 3, 4, 5, 6, 7, 8, 9), uint8(1))
	f.Add(log[:len(log)-3], uint8(64))
	f.Fuzz(func(t *testing.T, b []byte, step uint8) {
		whole, pieces := newChecker(0), newChecker(0)
		err := whole.write(b)
		var perr error
		for at, n := 0, int(step)+1; at < len(b) && perr == nil; at += n {
			perr = pieces.write(b[at:min(at+n, len(b))])
		}
		if (err == nil) != (perr == nil) || whole.good != pieces.good || whole.next != pieces.next ||
			whole.last != pieces.last {
			t.Fatalf("at once: %v, end %d, record %d; in pieces of %d: %v, end %d, record %d",
				err, whole.good, whole.next, int(step)+1, perr, pieces.good, pieces.next)
		}
		if err == nil && int64(len(b)) != whole.good+int64(whole.begun) {
			t.Fatalf("%d bytes, of which %d are whole and %d begun", len(b), whole.good, whole.begun)
		}
	})
}

func exampleState() *state {
	return &state{
		Identity: 9, LogStart: 100, Hidden: true, HWM: 250,
		Segments: []segmentState{
			{Base: 90, Sealed: true, Size: 4096, LastTime: -3},
			{Base: 200, Cut: 2, Size: 77, LastTime: 1_700_000_000_000},
		},
		Groups: []store.GroupOffset{{Group: "a", Offset: 100}, {Group: "b", Offset: 240}},
	}
}

// exampleProgress is exampleState with out-of-order acknowledgements and idle time.
func exampleProgress() *state {
	s := exampleState()
	s.Progress = []store.GroupProgress{
		{Group: "b", Acked: cluster.OffsetRanges{{From: 241, To: 243}, {From: 249, To: 250}}, Idle: 3 * time.Hour},
	}
	return s
}

func FuzzState(f *testing.F) {
	f.Add([]byte{})
	f.Add(exampleProgress().encode())
	f.Add(bytes.TrimRight(exampleState().encodeSlot(0)[slotHeader:], "\x00"))
	f.Add([]byte("NPLS\x01"))
	f.Fuzz(func(t *testing.T, b []byte) {
		// Random input rarely has a valid checksum, so also try it inside a valid slot.
		for _, in := range [][]byte{b, sealState(b)} {
			st, _, err := decodeSlots(in)
			if err != nil {
				continue
			}
			again, _, err := decodeSlots(st.encode())
			if err != nil {
				t.Fatalf("decoded %+v, but what it is encoded to can't be: %v", st, err)
			}
			if d := cmp.Diff(st, again); d != "" {
				t.Fatalf("decoding of the encoding differs:\n%s", d)
			}
		}
	})
}

// sealState returns a state file whose first slot wraps b with a valid length and checksum, and whose second is empty.
func sealState(b []byte) []byte {
	out := append([]byte(stateMagic), stateVersion, 0, 0, 0, 0)
	out = binary.LittleEndian.AppendUint32(out, uint32(len(b)))
	out = append(out, b...)
	binary.LittleEndian.PutUint32(out[stateHeader-4:], crc32.Checksum(out[stateHeader:], castagnoli))
	return append(out, make([]byte, len(out))...)
}

// State files of version 1 must stay readable.
func TestStateFormatVersion1(t *testing.T) {
	golden := []byte("NPLS\x01_UL\xc6\td\x01\xfa\x01\x02Z\x00\x01\x80 " +
		"\x05\xc8\x01\x02\x00M\x80\xa0\xab\xfe\xf9b\x02\x01ad\x01b\xf0\x01")
	checkGoldenState(t, golden, len(golden))
}

// The encoding of version 2 must not change.
func TestStateFormatVersion2(t *testing.T) {
	golden := []byte("NPLS\x02=?\xac\x01 \x00\x00\x00\x03\td\x01\xfa\x01\x02Z\x00\x01\x80 " +
		"\x05\xc8\x01\x02\x00M\x80\xa0\xab\xfe\xf9b\x02\x01ad\x01b\xf0\x01")
	slot := exampleState().encodeSlot(3)
	if !bytes.Equal(bytes.TrimRight(slot, "\x00"), golden) {
		t.Fatalf("encoding has changed without a new version:\n got %q\nwant %q", bytes.TrimRight(slot, "\x00"), golden)
	}
	checkGoldenState(t, append(slot, make([]byte, len(slot))...), len(golden))
	checkGoldenState(t, append(make([]byte, len(slot)), slot...), 0)
}

// Progress follows an unchanged version 2 state, so older releases can still read the slot. Progress that belongs to
// another state is ignored, and the previous state's acknowledgements are used instead.
func TestStateFormatProgress(t *testing.T) {
	golden := []byte(".\xea\x05+\t\x00\x00\x00\x01\x01\xb4\x01\x02\x01\x02\x06\x01")
	plain, slot := bytes.TrimRight(exampleState().encodeSlot(3), "\x00"), exampleProgress().encodeSlot(3)
	if !bytes.HasPrefix(slot, plain) {
		t.Fatalf("programs that know no progress can't read the state:\n got %q\nwant %q", slot[:len(plain)], plain)
	}
	if got := bytes.TrimRight(slot[len(plain):], "\x00"); !bytes.Equal(got, golden) {
		t.Fatalf("encoding has changed:\n got %q\nwant %q", got, golden)
	}
	read := func(slots ...[]byte) *state {
		t.Helper()
		st, _, err := decodeSlots(bytes.Join(slots, nil))
		must.OK(t, err)
		return st
	}
	if d := cmp.Diff(exampleProgress(), read(slot, make([]byte, len(slot)))); d != "" {
		t.Fatalf("state (-want +got):\n%s", d)
	}
	later := exampleState()
	later.Groups[1].Offset = 242
	torn := later.encodeSlot(4)
	copy(torn[len(plain):], slot[len(plain):]) // progress left over from another state
	want := []store.GroupProgress{{Group: "b", Acked: cluster.OffsetRanges{{From: 242, To: 243}, {From: 249, To: 250}}}}
	if d := cmp.Diff(want, read(slot, torn).Progress); d != "" {
		t.Fatalf("progress of a state without the end of its slot (-want +got):\n%s", d)
	}
}

// checkGoldenState checks that b decodes to exampleState, and that a bit flip in any of its first bytesOfState bytes is
// detected.
func checkGoldenState(t *testing.T, b []byte, bytesOfState int) {
	t.Helper()
	got, _, err := decodeSlots(b)
	must.OK(t, err)
	if d := cmp.Diff(exampleState(), got); d != "" {
		t.Fatalf("state (-want +got):\n%s", d)
	}
	for i := range bytesOfState {
		bad := bytes.Clone(b)
		bad[i] ^= 1
		if _, _, err := decodeSlots(bad); err == nil {
			t.Fatalf("a bit flip at %d was not seen", i)
		}
	}
}

// The frame encoding must not change, so that existing segments stay readable.
func TestFrameFormatVersion1(t *testing.T) {
	r := store.Record{Offset: 258, Time: 3, Key: []byte("key"), Value: []byte("value")}
	golden := []byte(
		"\xc9t\xd5\xc6\x1c\x00\x00\x01\x02\x01\x00\x00\x00\x00\x00\x00" +
			"\x03\x00\x00\x00\x00\x00\x00\x00\x03\x00\x00\x00keyvalue")
	if got := appendFrame(nil, r.Offset, &r); !bytes.Equal(got, golden) {
		t.Fatalf("frame has changed without a new version:\n got %q\nwant %q", got, golden)
	}
	for i := range golden {
		bad := bytes.Clone(golden)
		bad[i] ^= 1
		if _, n, _ := decodeFrame(bad); n != 0 {
			t.Fatalf("a bit flip at %d was not seen", i)
		}
	}
}
