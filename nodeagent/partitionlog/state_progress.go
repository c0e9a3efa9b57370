package partitionlog

import (
	"encoding/binary"
	"hash/crc32"
	"math"
	"time"

	"github.com/naradctl/naradctl-plane/internal/cluster"
	"github.com/naradctl/naradctl-plane/transfer/store"
)

// progressHeader is the size of the checksum and length that precede the encoded progress.
const progressHeader = 8

// appendProgress appends s.Progress to an otherwise complete slot. It lies beyond the length in the slot's header, so
// older releases ignore it and see only the groups' committed offsets.
//
// The encoding is:
//
//	crc     uint32  CRC32C over the slot's checksum and the rest of the progress, little endian
//	length  uint32  of the rest, little endian
//	number of groups; for each:
//		index among the slot's groups, idle minutes, number of ranges; for each range:
//			gap after the previous range or the committed offset, length
//
// All numbers after the length are unsigned varints. Later releases may append more fields.
func (s *state) appendProgress(b []byte) []byte {
	more := make(map[string]store.GroupProgress, len(s.Progress))
	for _, g := range s.Progress {
		more[g.Group] = g
	}
	count := uint64(0)
	var groups []byte
	for place, g := range s.Groups {
		m, ok := more[g.Group]
		if !ok {
			continue
		}
		count++
		acked := m.Acked.Within(g.Offset, math.MaxUint64)
		groups = binary.AppendUvarint(groups, uint64(place))
		groups = binary.AppendUvarint(groups, uint64(m.Idle/time.Minute))
		groups = binary.AppendUvarint(groups, uint64(len(acked)))
		from := g.Offset
		for _, r := range acked {
			groups = binary.AppendUvarint(groups, uint64(r.From-from))
			groups = binary.AppendUvarint(groups, uint64(r.To-r.From))
			from = r.To
		}
	}
	if count == 0 {
		return b
	}
	at := len(b)
	b = append(b, make([]byte, progressHeader)...)
	b = binary.AppendUvarint(b, count)
	b = append(b, groups...)
	binary.LittleEndian.PutUint32(b[at+4:], uint32(len(b)-at-progressHeader))
	binary.LittleEndian.PutUint32(b[at:], progressSum(b[:at], b[at+4:]))
	return b
}

// progressSum binds the progress to its slot, so that bytes left over from an earlier, longer state are not mistaken
// for the progress of the current one.
func progressSum(slot, b []byte) uint32 {
	return crc32.Update(crc32.Checksum(slot[stateHeader-4:stateHeader], castagnoli), castagnoli, b)
}

// decodeProgress decodes the progress b that follows a slot. It returns nil if there is none, or if a power failure
// tore it.
func (s *state) decodeProgress(slot, b []byte) []store.GroupProgress {
	if len(b) < progressHeader {
		return nil
	}
	n := uint64(binary.LittleEndian.Uint32(b[4:]))
	if n > uint64(len(b)-progressHeader) ||
		binary.LittleEndian.Uint32(b) != progressSum(slot, b[4:progressHeader+int(n)]) {
		return nil
	}
	r := &stateReader{b: b[progressHeader : progressHeader+int(n)]}
	var out []store.GroupProgress
	next := uint64(0)
	for n := r.count(); n > 0; n-- {
		place, idle := r.uvarint(), r.uvarint()
		if r.bad || place < next || place >= uint64(len(s.Groups)) || idle > math.MaxInt64/uint64(time.Minute) {
			return nil
		}
		next = place + 1
		g := store.GroupProgress{Group: s.Groups[place].Group, Idle: time.Duration(idle) * time.Minute}
		end := s.Groups[place].Offset
		for n := r.count(); n > 0; n-- {
			from := end + cluster.Offset(r.uvarint())
			end = from + cluster.Offset(r.uvarint())
			g.Acked = append(g.Acked, cluster.OffsetRange{From: from, To: end})
		}
		if r.bad || !g.Acked.Valid(s.Groups[place].Offset, math.MaxUint64) {
			return nil
		}
		out = append(out, g)
	}
	return out
}

// withAcked returns s. If s has no progress, for example because a power failure tore the end of its slot, it inherits
// the acknowledgements of the previous state, which remain valid.
func (s *state) withAcked(before *state) *state {
	if s.Progress != nil {
		return s
	}
	committed := make(map[string]cluster.Offset, len(s.Groups))
	for _, g := range s.Groups {
		committed[g.Group] = g.Offset
	}
	for _, g := range before.Progress {
		off, there := committed[g.Group]
		if acked := g.Acked.Within(off, math.MaxUint64); there && acked != nil {
			s.Progress = append(s.Progress, store.GroupProgress{Group: g.Group, Acked: acked})
		}
	}
	return s
}
