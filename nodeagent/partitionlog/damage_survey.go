package partitionlog

import (
	"bytes"
	"context"
	"encoding/binary"
	"fmt"
	"io"
	"math"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/naradctl/naradctl-plane/internal/cluster"
	"github.com/naradctl/naradctl-plane/internal/host/blockread"
	"github.com/naradctl/naradctl-plane/transfer/store"
)

const (
	// unknownEnd is the end offset of a last segment that recovery could not read to its end.
	unknownEnd = cluster.Offset(math.MaxUint64)
	sectorSize = 512
	// causeIOError is the cause of damage that includes an unreadable sector.
	causeIOError = "the disk returns an I/O error"
)

// extent describes what a segment file should contain: size bytes with the records [base, end).
type extent struct {
	path      string
	base, end cluster.Offset
	size      int64
	// sealed means that the file must end at size. An active file may have grown since.
	sealed bool
	// newest is the time of the newest record, if hasNewest is set.
	newest    int64
	hasNewest bool
}

// survey is the result of reading a segment file without stopping at damage.
type survey struct {
	idx     index
	damage  []Damage
	lost    cluster.OffsetRanges // placeholders
	records uint64               // intact records, without placeholders
	size    int64                // bytes examined
	// next is the offset after the last record known to exist.
	next cluster.Offset
	// newest is the time of the newest intact record.
	newest int64
	// foreign means that the file belongs to another log. All records in a foreign file are ignored.
	foreign bool
}

// surveyor reads segment files. All fields except fs are optional.
type surveyor struct {
	fs vfs.FS
	// pace is called after n bytes were read.
	pace func(ctx context.Context, n int) error
	// onRecord and onDamage are called in file order. A record is valid only during the call.
	onRecord func(store.Record) error
	onDamage func(Damage) error
}

// run finds every intact record and every damaged region of a segment. A missing file is damage, not an error.
func (v surveyor) run(ctx context.Context, x extent) (*survey, error) {
	w := &window{ctx: ctx, pace: v.pace}
	f, err := v.fs.Open(x.path)
	if notExist(err) {
		return v.walk(w, x, "the file is missing")
	}
	if err != nil {
		return nil, fmt.Errorf("verify segment: %w", err)
	}
	defer func() { _ = f.Close() }() // read-only
	info, err := f.Stat()
	if err != nil {
		return nil, fmt.Errorf("verify segment: %w", err)
	}
	w.file, w.size = f, info.Size()
	if !x.sealed {
		w.size = min(w.size, x.size)
	}
	s, err := v.walk(w, x, "the file is truncated")
	if err == nil && s.contradicts(x) {
		return foreignSurvey(x, s.size), nil
	}
	return s, err
}

// walk surveys w. shortCause explains a file that ends early.
func (v surveyor) walk(w *window, x extent, shortCause string) (*survey, error) {
	s := &survey{next: x.base, size: w.size}
	pos := int64(0)
	for pos < w.size || s.incomplete(x, pos) || w.file == nil {
		r, n := w.frame(pos)
		if n > 0 && r.Offset == s.next && s.next < x.end {
			if w.unreadable.Overlaps(pos, pos+int64(n)) {
				// The checksum proves that the sectors held zeros. No record is lost, but the file needs a rewrite.
				d := Damage{File: x.path, Position: pos, From: r.Offset, To: r.Offset, Cause: causeIOError}
				if err := v.note(s, d); err != nil {
					return nil, err
				}
			}
			s.add(x.base, r, pos)
			pos += int64(n)
			if v.onRecord != nil {
				if err := v.onRecord(r); err != nil {
					return nil, err
				}
			}
			continue
		}
		d, resume := w.damageAt(x, pos, s.next, shortCause)
		if w.err != nil {
			return nil, w.err
		}
		if !d.Estimated {
			s.next = d.To
		}
		if err := v.note(s, d); err != nil {
			return nil, err
		}
		if resume < 0 {
			break
		}
		pos = resume
		s.idx = append(s.idx, indexEntry{rel: uint32(d.To - x.base), pos: uint32(pos)})
	}
	return s, w.err
}

// note adds damage to a survey.
func (v surveyor) note(s *survey, d Damage) error {
	s.damage = append(s.damage, d)
	if v.onDamage == nil {
		return nil
	}
	return v.onDamage(d)
}

// incomplete reports whether more records must follow at pos.
func (s *survey) incomplete(x extent, pos int64) bool {
	if x.end == unknownEnd {
		return pos < x.size
	}
	return s.next < x.end
}

func (s *survey) add(base cluster.Offset, r store.Record, pos int64) {
	s.idx = s.idx.add(base, r.Offset, pos)
	s.next++
	s.newest = max(s.newest, r.Time)
	if IsPlaceholder(r) {
		s.lost = s.lost.Add(r.Offset)
	} else {
		s.records++
	}
}

// window gives random access to a file through a bounded buffer. After an error it returns no more data.
type window struct {
	ctx  context.Context
	pace func(ctx context.Context, n int) error
	file io.ReaderAt
	size int64

	start int64
	buf   []byte
	// unreadable holds the sectors that have failed so far.
	unreadable blockread.Ranges
	err        error
}

// at returns n bytes at pos, or fewer at the end of the file. They are valid until the next call.
func (w *window) at(pos int64, n int) []byte {
	end := min(pos+int64(n), w.size)
	if pos >= end || w.err != nil {
		return nil
	}
	if pos < w.start || end > w.start+int64(len(w.buf)) {
		if w.err = w.load(pos, int(min(int64(n)+rehashStep, w.size-pos))); w.err != nil {
			return nil
		}
	}
	return w.buf[pos-w.start : end-w.start]
}

// load fills the buffer. Sectors that the disk cannot read appear as zeros, which fail their frames' checksums.
func (w *window) load(pos int64, n int) error {
	if cap(w.buf) < n {
		w.buf = make([]byte, n)
	}
	w.start, w.buf = pos, w.buf[:n]
	got, unreadable, err := blockread.ReadZeroFilled(w.ctx, w.file, w.buf, pos)
	if err != nil && err != io.EOF {
		return fmt.Errorf("verify segment: %w", err)
	}
	clear(w.buf[got:])
	w.unreadable.Add(unreadable)
	if w.pace != nil {
		return w.pace(w.ctx, n)
	}
	return w.ctx.Err()
}

// header returns the offset and length that the frame at pos claims, unverified. The length is zero if it is invalid.
func (w *window) header(pos int64) (cluster.Offset, int) {
	b := w.at(pos, FrameOverhead)
	if len(b) < FrameOverhead {
		return 0, 0
	}
	n, _ := frameLen(b)
	return cluster.Offset(binary.LittleEndian.Uint64(b[frameHeader:])), n
}

// frame returns the intact frame at pos. The length is zero if there is none.
func (w *window) frame(pos int64) (store.Record, int) {
	_, n := w.header(pos)
	r, n, _ := decodeFrame(w.at(pos, n))
	return r, n
}

// damageAt describes the damage that starts at pos, where record next should be. It also returns the position of
// the following intact frame, or -1.
func (w *window) damageAt(x extent, pos int64, next cluster.Offset, shortCause string) (Damage, int64) {
	d := Damage{File: x.path, Position: pos, From: next, To: x.end, Cause: "checksum mismatch"}
	_, claimed := w.header(pos)
	resume, offset := w.resynchronize(pos, next, x.end)
	switch {
	case resume >= 0:
		d.To = offset
	case x.end == unknownEnd && pos+int64(claimed) == x.size:
		d.To = next + 1
	case x.end == unknownEnd:
		d.To, d.Estimated = next+maxRecordsIn(x.size-pos), true
	}
	end := resume
	if resume < 0 {
		end = w.size
	}
	switch {
	case w.unreadable.Overlaps(pos, end):
		d.Cause = causeIOError
	case d.From == d.To && pos < w.size:
		d.Cause = "unexpected bytes"
	case resume < 0 && pos+int64(max(claimed, FrameOverhead)) > w.size:
		d.Cause = shortCause
	}
	return d, resume
}

// maxRecordsIn returns the most records that n bytes of a segment can hold.
func maxRecordsIn(n int64) cluster.Offset { return cluster.Offset(max(n, 0) / FrameOverhead) }

// resynchronize finds the first intact frame after a bad one, and returns its position and offset, or -1.
func (w *window) resynchronize(bad int64, next, end cluster.Offset) (int64, cluster.Offset) {
	// Trust the bad frame's length if it leads to the following record: a value may itself contain frames.
	if _, n := w.header(bad); n > 0 {
		after := bad + int64(n)
		if r, size := w.frame(after); size > 0 && r.Offset == next+1 && r.Offset < end {
			return after, r.Offset
		}
		if after == w.size && (end == next+1 || end == unknownEnd) {
			return -1, 0
		}
	}
	for pos := bad + 1; pos < w.size && w.err == nil; pos++ {
		offset, n := w.header(pos)
		if n == 0 || offset < next || offset >= end || offset-next > maxRecordsIn(pos-bad) {
			continue
		}
		if _, size := w.frame(pos); size > 0 {
			return pos, offset
		}
	}
	return -1, 0
}

// torn reports whether an interrupted append explains the bad frame at pos, where record next should be. Such an
// append leaves the file short, or leaves sectors of the frame unwritten, which read as zeros. A frame that was
// written completely and changed afterwards may have been acknowledged, and must not be cut off. Neither must
// an unreadable sector, whose content is unknown.
//
// An intact frame after pos also rules out a cut. A disk that has reordered the writes of one append could leave such a
// frame, but so does a block of acknowledged records that was zeroed, and the file does not show which has happened.
func (w *window) torn(pos int64, next cluster.Offset) bool {
	resume, _ := w.resynchronize(pos, next, unknownEnd)
	return resume < 0 && w.looksUnfinished(pos, next) && !w.unreadable.Overlaps(pos, w.size)
}

// looksUnfinished reports whether the frame at pos lacks its header, its end or a sector.
func (w *window) looksUnfinished(pos int64, next cluster.Offset) bool {
	offset, size := w.header(pos)
	end := pos + int64(size)
	if size == 0 || offset != next || end > w.size {
		return true
	}
	for pos < end {
		n := sectorSize - int(pos%sectorSize)
		if len(bytes.TrimLeft(w.at(pos, n), "\x00")) == 0 {
			return true
		}
		pos += int64(n)
	}
	return false
}
