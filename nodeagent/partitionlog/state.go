package partitionlog

import (
	"bytes"
	"encoding/binary"
	"errors"
	"fmt"
	"hash/crc32"

	"github.com/naradctl/naradctl-plane/internal/cluster"
	"github.com/naradctl/naradctl-plane/transfer/store"
)

// state is the content of a copy's state file.
//
// The file has two slots of equal length, a multiple of 4 KiB, and the valid one with the higher number counts.
// A slot: "NPLS", version byte 2, CRC32C (little endian) over what follows, the length of what follows after
// it (four bytes, little endian), then unsigned varints: number, identity, log start, 1 or 0, HWM (only after 1),
// number of segments, for each {base, cut, 1 or 0 for sealed, size, time as zigzag}, number of groups, for each
// {length, name, offset}. What appendProgress makes may follow. Zeros fill the slot.
//
// A state may be there twice, under two numbers: then whoever reads it knows that it is durable. In a staging directory
// the file names the segments that are synced so far, and how much of them, and nothing else in it counts.
//
// Version 1 is a single state that fills the file, without length and number. It is read, and not written.
type state struct {
	Identity store.Identity
	LogStart cluster.Offset
	// Hidden says that records from HWM on must stay hidden; without it the HWM is the end of the log.
	Hidden bool
	HWM    cluster.Offset
	// Segments are what is known of them, by base. A file may exist that is not listed yet.
	Segments []segmentState
	Groups   []store.GroupOffset // by name
	// Progress has the groups with more than a committed offset, by name.
	Progress []store.GroupProgress
}

// segmentState is what the state file keeps of one segment.
type segmentState struct {
	Base cluster.Offset
	// Cut is how often the segment was cut; it is part of the file's identity.
	Cut    uint32
	Sealed bool
	// Size is the length of a sealed segment. Of the active one it is the floor, a length known to be
	// synced: frames that end below it are damage, not a torn tail.
	Size     int64
	LastTime int64
}

const (
	stateName    = "state"
	stateTmpName = "state.tmp"
	stateMagic   = "NPLS"
	stateVersion = 2
	stateHeader  = len(stateMagic) + 1 + 4
	slotHeader   = stateHeader + 4
	// slotUnit is what a disk may write in part when the power goes: no two slots share one.
	slotUnit     = 4 << 10
	maxStateSize = 64 << 20
)

var errBadState = errors.New("state file is damaged")

// encode returns a state file with s in the first slot and nothing in the second.
func (s *state) encode() []byte {
	b := s.encodeSlot(0)
	return append(b, make([]byte, len(b))...)
}

// encodeSlot returns a slot with s as state number n, no longer than needed.
func (s *state) encodeSlot(n uint64) []byte {
	b := make([]byte, slotHeader, slotUnit)
	copy(b, stateMagic)
	b[len(stateMagic)] = stateVersion
	b = binary.AppendUvarint(b, n)
	b = binary.AppendUvarint(b, uint64(s.Identity))
	b = binary.AppendUvarint(b, uint64(s.LogStart))
	if s.Hidden {
		b = append(b, 1)
		b = binary.AppendUvarint(b, uint64(s.HWM))
	} else {
		b = append(b, 0)
	}
	b = binary.AppendUvarint(b, uint64(len(s.Segments)))
	for _, g := range s.Segments {
		b = binary.AppendUvarint(b, uint64(g.Base))
		b = binary.AppendUvarint(b, uint64(g.Cut))
		sealed := byte(0)
		if g.Sealed {
			sealed = 1
		}
		b = append(b, sealed)
		b = binary.AppendUvarint(b, uint64(g.Size))
		b = binary.AppendVarint(b, g.LastTime)
	}
	b = binary.AppendUvarint(b, uint64(len(s.Groups)))
	for _, g := range s.Groups {
		b = binary.AppendUvarint(b, uint64(len(g.Group)))
		b = append(b, g.Group...)
		b = binary.AppendUvarint(b, uint64(g.Offset))
	}
	binary.LittleEndian.PutUint32(b[stateHeader:], uint32(len(b)-slotHeader))
	binary.LittleEndian.PutUint32(b[stateHeader-4:], crc32.Checksum(b[stateHeader:], castagnoli))
	b = s.appendProgress(b)
	return append(b, make([]byte, -len(b)&(slotUnit-1))...)
}

// stateReader reads varints and remembers whether one was missing.
type stateReader struct {
	b   []byte
	bad bool
}

func (r *stateReader) uvarint() uint64 {
	v, n := binary.Uvarint(r.b)
	if n <= 0 {
		r.bad, r.b = true, nil
		return 0
	}
	r.b = r.b[n:]
	return v
}

func (r *stateReader) varint() int64 {
	v, n := binary.Varint(r.b)
	if n <= 0 {
		r.bad, r.b = true, nil
		return 0
	}
	r.b = r.b[n:]
	return v
}

func (r *stateReader) flag() bool {
	v := r.uvarint()
	r.bad = r.bad || v > 1
	return v == 1
}

// count reads the number of elements to come, each at least one byte long.
func (r *stateReader) count() int {
	n := r.uvarint()
	if n > uint64(len(r.b)) {
		r.bad, r.b = true, nil
		return 0
	}
	return int(n)
}

func (r *stateReader) string() string {
	n := r.count()
	s := string(r.b[:n])
	r.b = r.b[n:]
	return s
}

// slots is what a state file's slots tell besides the state.
type slots struct {
	room   int    // the length of one; 0 for version 1, which has none
	number uint64 // of the state that counts
	// repeated says that the state is there twice. The second writing comes after the sync of the first, so that one is
	// durable, whatever became of the second.
	repeated bool
}

func decodeSlots(b []byte) (*state, slots, error) {
	if len(b) > len(stateMagic) && string(b[:len(stateMagic)]) == stateMagic && b[len(stateMagic)] == 1 {
		if len(b) < stateHeader ||
			crc32.Checksum(b[stateHeader:], castagnoli) != binary.LittleEndian.Uint32(b[stateHeader-4:]) {
			return nil, slots{}, errBadState
		}
		s, err := decodeContent(&stateReader{b: b[stateHeader:]})
		return s, slots{}, err
	}
	newer, n, err := decodeSlot(b[:len(b)/2])
	older, m, err2 := decodeSlot(b[len(b)/2:])
	if err != nil && err2 != nil {
		return nil, slots{}, err
	}
	if err != nil || err2 == nil && m > n {
		newer, n, err, older, m, err2 = older, m, err2, newer, n, err
	}
	found := slots{room: len(b) / 2, number: n}
	if err2 == nil && n == m+1 && bytes.Equal(newer.encodeSlot(0), older.encodeSlot(0)) {
		found.number, found.repeated = m, true
	}
	if err2 == nil {
		newer = newer.withAcked(older)
	}
	return newer, found, nil
}

// decodeSlot returns a slot's state and its number.
func decodeSlot(b []byte) (*state, uint64, error) {
	if len(b) < slotHeader || string(b[:len(stateMagic)]) != stateMagic {
		return nil, 0, errBadState
	}
	if v := b[len(stateMagic)]; v != stateVersion {
		return nil, 0, fmt.Errorf("state file has version %d, but this release supports version %d", v, stateVersion)
	}
	n := uint64(binary.LittleEndian.Uint32(b[stateHeader:]))
	if n > uint64(len(b)-slotHeader) {
		return nil, 0, errBadState
	}
	b, more := b[:slotHeader+int(n)], b[slotHeader+int(n):]
	if crc32.Checksum(b[stateHeader:], castagnoli) != binary.LittleEndian.Uint32(b[stateHeader-4:]) {
		return nil, 0, errBadState
	}
	r := &stateReader{b: b[slotHeader:]}
	number := r.uvarint()
	s, err := decodeContent(r)
	if err == nil {
		s.Progress = s.decodeProgress(b, more)
	}
	return s, number, err
}

func decodeContent(r *stateReader) (*state, error) {
	s := &state{Identity: store.Identity(r.uvarint()), LogStart: cluster.Offset(r.uvarint())}
	if s.Hidden = r.flag(); s.Hidden {
		s.HWM = cluster.Offset(r.uvarint())
	}
	for n := r.count(); n > 0 && !r.bad; n-- {
		g := segmentState{Base: cluster.Offset(r.uvarint())}
		cut := r.uvarint()
		g.Cut, g.Sealed = uint32(cut), r.flag()
		g.Size, g.LastTime = int64(r.uvarint()), r.varint()
		r.bad = r.bad || cut > 1<<32-1 || g.Size < 0
		s.Segments = append(s.Segments, g)
	}
	for n := r.count(); n > 0 && !r.bad; n-- {
		s.Groups = append(s.Groups, store.GroupOffset{Group: r.string(), Offset: cluster.Offset(r.uvarint())})
	}
	if r.bad || len(r.b) != 0 {
		return nil, errBadState
	}
	return s, nil
}
