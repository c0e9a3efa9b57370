package dbaudit

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"hash/crc32"
	"io"
	"math/bits"
	"os"
	"path/filepath"
	"regexp"
)

// This file follows the records of PostgreSQL's WAL. The layouts are those of xlog_internal.h and xlogrecord.h, which
// have not changed since 9.5. Anything that it cannot read counts as the end of the WAL, as it does in recovery.

const (
	// XLogPageHeaderData, and XLogLongPageHeaderData at the start of a segment.
	pageFlagsAt, pageAddressAt, shortPageHeader = 2, 8, 24
	segmentSizeAt, pageSizeAt, longPageHeader   = 32, 36, 40
	// continuesRecord and replacesRecord are XLP_FIRST_IS_CONTRECORD and XLP_FIRST_IS_OVERWRITE_CONTRECORD.
	continuesRecord, replacesRecord = 0x1, 0x8

	// XLogRecord.
	previousAt, infoAt, managerAt, checksumAt, recordHeader = 8, 16, 17, 20, 24
	// switchSegment is XLOG_SWITCH, of resource manager 0.
	switchSegment   = 0x40
	recordAlignment = 8
)

var (
	segmentName = regexp.MustCompile(`^[0-9A-F]{24}$`)
	castagnoli  = crc32.MakeTable(crc32.Castagnoli)

	errEnd = errors.New("the WAL ends")
	// errAborted means that a crash had cut the record short, and that the WAL continues on the current page.
	errAborted = errors.New("the record was aborted")
)

// position is an offset in the WAL.
type position uint64

func (p position) String() string { return fmt.Sprintf("%X/%X", uint64(p)>>32, uint32(p)) }

func positionAt(b []byte, offset int) position {
	return position(binary.NativeEndian.Uint64(b[offset:]))
}

func parsePosition(text string) (position, bool) {
	var high, low uint32
	_, err := fmt.Sscanf(text, "%X/%X", &high, &low)
	return position(high)<<32 | position(low), err == nil
}

// wal reads a WAL directory.
type wal struct {
	dir   string
	names []string
	// segments holds the file of the latest timeline for each segment, by the rest of its name.
	segments              map[string]string
	segmentSize, pageSize position // zero if no segment is readable

	file *os.File
	// page is the page that begins at pageStart, and at is the next byte to read.
	page          []byte
	pageStart, at position
}

func openWAL(dir string) (*wal, error) {
	entries, err := os.ReadDir(dir) // sorted, so later timelines come last
	w := &wal{dir: dir, segments: map[string]string{}}
	for _, e := range entries {
		w.names = append(w.names, e.Name())
		if !segmentName.MatchString(e.Name()) {
			continue
		}
		w.segments[e.Name()[8:]] = e.Name()
		if w.pageSize == 0 {
			header, _ := readStart(filepath.Join(dir, e.Name()), longPageHeader) // another segment may be readable
			w.setSizes(header)
		}
	}
	return w, err
}

func (w *wal) setSizes(header []byte) {
	if len(header) < longPageHeader {
		return
	}
	segment, page := binary.NativeEndian.Uint32(header[segmentSizeAt:]), binary.NativeEndian.Uint32(header[pageSizeAt:])
	if bits.OnesCount32(segment) == 1 && bits.OnesCount32(page) == 1 && page >= 1<<10 && page <= min(1<<16, segment) {
		w.segmentSize, w.pageSize = position(segment), position(page)
	}
}

func (w *wal) close() {
	if w.file != nil {
		_ = w.file.Close() // read-only
		w.file = nil
	}
}

// segmentOf returns the name of a position's segment without its timeline.
func (w *wal) segmentOf(p position) string {
	return fmt.Sprintf("%08X%08X", uint64(p)>>32, uint64(uint32(p))/uint64(w.segmentSize))
}

// overlaps reports whether a file is a segment of any timeline with positions in [from, end).
func (w *wal) overlaps(name string, from, end position) bool {
	if !segmentName.MatchString(name) {
		return false
	}
	return w.segmentSize != 0 && name[8:] >= w.segmentOf(from) && name[8:] <= w.segmentOf(end-1)
}

// lastRecord follows the records from the one at first, and returns where the last intact one begins and ends.
func (w *wal) lastRecord(ctx context.Context, first position) (last, end position, _ error) {
	last, end, w.at = first, first+1, first
	for previous := position(0); w.pageSize != 0; {
		start, header, err := w.readRecord()
		switch {
		case ctx.Err() != nil:
			return 0, 0, ctx.Err()
		case errors.Is(err, errAborted):
			continue
		case errors.Is(err, errEnd), err == nil && previous != 0 && positionAt(header, previousAt) != previous:
			return last, end, nil
		case err != nil:
			return 0, 0, err
		}
		previous, last, end = start, start, w.at
		if header[managerAt] == 0 && header[infoAt]&0xF0 == switchSegment {
			w.at = roundUp(w.at, w.segmentSize)
		}
	}
	return last, end, nil
}

func roundUp(p, multiple position) position { return (p + multiple - 1) / multiple * multiple }

// readRecord reads the next record and verifies its checksum.
func (w *wal) readRecord() (start position, header []byte, err error) {
	w.at = roundUp(w.at, recordAlignment)
	if err := w.enterPage(false); err != nil {
		return 0, nil, err
	}
	start = w.at
	if err := w.read(recordHeader, func(b []byte) { header = append(header, b...) }); err != nil {
		return 0, nil, err
	}
	length := position(binary.NativeEndian.Uint32(header))
	if length < recordHeader {
		return 0, nil, errEnd
	}
	var sum uint32
	if err := w.read(length-recordHeader, func(b []byte) { sum = crc32.Update(sum, castagnoli, b) }); err != nil {
		return 0, nil, err
	}
	if crc32.Update(sum, castagnoli, header[:checksumAt]) != binary.NativeEndian.Uint32(header[checksumAt:]) {
		return 0, nil, errEnd
	}
	return start, header, nil
}

// read passes the next n bytes of a record to use, without the page headers between them.
func (w *wal) read(n position, use func([]byte)) error {
	for n > 0 {
		if err := w.enterPage(true); err != nil {
			return err
		}
		rest := w.page[w.at-w.pageStart:]
		part := min(n, position(len(rest)))
		use(rest[:part])
		w.at, n = w.at+part, n-part
	}
	return nil
}

// enterPage loads the page of the next byte, and skips its header if that comes next.
func (w *wal) enterPage(insideRecord bool) error {
	start := w.at / w.pageSize * w.pageSize
	if w.page == nil || start != w.pageStart {
		if err := w.loadPage(start); err != nil {
			return err
		}
	}
	if w.at != start {
		return nil
	}
	if w.at += shortPageHeader; start%w.segmentSize == 0 {
		w.at = start + longPageHeader
	}
	switch flags := binary.NativeEndian.Uint16(w.page[pageFlagsAt:]); {
	case insideRecord && flags&replacesRecord != 0:
		return errAborted
	case insideRecord != (flags&continuesRecord != 0):
		return errEnd
	}
	return nil
}

func (w *wal) loadPage(start position) (err error) {
	if w.file == nil || start/w.segmentSize != w.pageStart/w.segmentSize {
		name, ok := w.segments[w.segmentOf(start)]
		if w.close(); !ok {
			return errEnd
		}
		if w.file, _, err = openRegular(filepath.Join(w.dir, name)); err != nil {
			return err
		}
	}
	if w.pageStart = start; w.page == nil {
		w.page = make([]byte, w.pageSize)
	}
	_, err = w.file.ReadAt(w.page, int64(start%w.segmentSize))
	// A preallocated page is zeroed, and a recycled one has its earlier address.
	if err == io.EOF || err == nil && positionAt(w.page, pageAddressAt) != start {
		return errEnd
	}
	return err
}
