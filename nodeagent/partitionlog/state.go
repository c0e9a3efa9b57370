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
// The file has two slots of equal length, a multiple of 4 KiB. The valid slot with the higher state number is current.
// A slot holds:
//
//	magic    "NPLS"
//	version  byte    2
//	crc      uint32  CRC32C over the length and the fields, little endian
//	length   uint32  of the fields, little endian
//	state number, identity, log start, hidden (0 or 1), HWM (only if hidden)
//	number of segments; for each: base, cut, sealed (0 or 1), size, time (zigzag)
//	number of groups; for each: name length, name, offset
//
// All numbers after the length are varints. The groups' progress may follow (see appendProgress), and zeros pad the
// slot.
//
// If both slots hold the same state with consecutive numbers, that state is known to be durable. In a staging
// directory, the file only records how much of each segment is synced, and its other fields are ignored.
//
// Version 1 is a single state that fills the file, without length and number. It is still read, but no longer written.
type state struct {
	Identity store.Identity
	LogStart cluster.Offset
	// Hidden means that the records starting at HWM must stay hidden. Otherwise the HWM is the end of the log.
	Hidden bool
	HWM    cluster.Offset
	// Segments is sorted by base offset. Newer files may exist that are not listed yet.
	Segments []segmentState
	Groups   []store.GroupOffset // sorted by name
	// Progress holds the groups that have out-of-order acknowledgements or idle time, sorted by name.
	Progress []store.GroupProgress
}

// segmentState is the state file's entry for one segment.
type segmentState struct {
	Base cluster.Offset
	// Cut counts how often the segment was cut. It is part of the file's identity.
	Cut    uint32
	Sealed bool
	// Size is the length of a sealed segment. For the active segment it is the floor, a length known to be synced: an
	// invalid frame below it is damage, not a torn append.
	Size     int64
	LastTime int64
}

// syncedSize returns the size that s lists for a segment, or 0 if s does not list the segment.
func (s *state) syncedSize(base cluster.Offset) int64 {
	for _, g := range s.Segments {
		if g.Base == base {
			return g.Size
		}
	}
	return 0
}

const (
	stateName    = "state"
	stateTmpName = "state.tmp"
	stateMagic   = "NPLS"
	stateVersion = 2
	stateHeader  = len(stateMagic) + 1 + 4
	slotHeader   = stateHeader + 4
	// slotUnit is the largest block that a power failure may tear. Slots are aligned to it, so a torn write damages at
	// most one.
	slotUnit     = 4 << 10
	maxStateSize = 64 << 20
)

var errBadState = errors.New("state file is damaged")

// encode returns a state file with s in the first slot and nothing in the second.
func (s *state) encode() []byte {
	b := s.encodeSlot(0)
	return append(b, make([]byte, len(b))...)
}

// encodeSlot encodes s as state number n, padded to the next multiple of slotUnit.
func (s *state) encodeSlot(n uint64) []byte {
	b := s.encodeUnpadded(n)
	return append(b, make([]byte, -len(b)&(slotUnit-1))...)
}

func (s *state) encodeUnpadded(n uint64) []byte {
	b := make([]byte, slotHeader, 128)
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
	return s.appendProgress(b)
}

// stateReader decodes varints, and sets bad if the input is truncated or invalid.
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

// count reads the length of a list. Each element takes at least one byte, which bounds the length.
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

// slotLayout describes the layout of a decoded state file.
type slotLayout struct {
	slotSize int    // 0 for version 1, which has no slots
	number   uint64 // the number of the current state
	// repeated means that both slots hold the same state. The second is written only after the first is synced, so the
	// state is durable.
	repeated bool
}

func decodeSlots(b []byte) (*state, slotLayout, error) {
	if len(b) > len(stateMagic) && string(b[:len(stateMagic)]) == stateMagic && b[len(stateMagic)] == 1 {
		if len(b) < stateHeader ||
			crc32.Checksum(b[stateHeader:], castagnoli) != binary.LittleEndian.Uint32(b[stateHeader-4:]) {
			return nil, slotLayout{}, errBadState
		}
		s, err := decodeContent(&stateReader{b: b[stateHeader:]})
		return s, slotLayout{}, err
	}
	newer, n, err := decodeSlot(b[:len(b)/2])
	older, m, err2 := decodeSlot(b[len(b)/2:])
	if err != nil && err2 != nil {
		return nil, slotLayout{}, err
	}
	if err != nil || err2 == nil && m > n {
		newer, n, err, older, m, err2 = older, m, err2, newer, n, err
	}
	found := slotLayout{slotSize: len(b) / 2, number: n}
	if err2 == nil && n == m+1 && bytes.Equal(newer.encodeUnpadded(0), older.encodeUnpadded(0)) {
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
