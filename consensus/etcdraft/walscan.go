package etcdraft

import (
	"bytes"
	"encoding/binary"
	"errors"
	"fmt"
	"hash/crc32"
	"io"
	"math"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"go.etcd.io/etcd/client/pkg/v3/fileutil"
	"go.etcd.io/etcd/server/v3/storage/wal"
	"go.etcd.io/etcd/server/v3/storage/wal/walpb"
	"go.etcd.io/raft/v3/raftpb"
	"google.golang.org/protobuf/proto"
)

// walScan is everything that the files of a log hold.
type walScan struct {
	metadata []byte
	records  []logRecord
	// torn means that the last file ends in a write that was never completed.
	torn bool
	// tail is the last file, and end where its last record ends.
	tail string
	end  int64
}

type walName struct {
	name       string
	seq, index uint64
}

// walFiles lists the log's files in order.
func walFiles(dir string) ([]walName, error) {
	des, err := os.ReadDir(dir)
	if err != nil {
		return nil, fmt.Errorf("list the log: %w", err)
	}
	var out []walName
	for _, de := range des {
		var f walName
		if !strings.HasSuffix(de.Name(), ".wal") {
			continue
		}
		if _, err := fmt.Sscanf(de.Name(), "%016x-%016x.wal", &f.seq, &f.index); err != nil {
			continue
		}
		f.name = de.Name()
		out = append(out, f)
	}
	slices.SortFunc(out, func(a, b walName) int { return strings.Compare(a.name, b.name) })
	return out, nil
}

// scanWAL reads and verifies every log file. The WAL library treats any zeroed region as the end of the log and wipes
// the rest, and its repair truncates at the first torn record. scanWAL accepts a torn record only if no later data
// proves that it had been synced.
func scanWAL(dir string) (*walScan, error) {
	files, err := walFiles(dir)
	if err != nil {
		return nil, err
	}
	if len(files) == 0 {
		return nil, &DamageError{File: dir, Reason: "it holds no log file"}
	}
	s := &walScan{}
	var crc uint32
	for i, f := range files {
		if i > 0 && f.seq != files[i-1].seq+1 {
			return nil, &DamageError{File: filepath.Join(dir, f.name),
				Reason: fmt.Sprintf("the previous file is missing: expected number %d, found %d",
					f.seq-1, files[i-1].seq)}
		}
		crc, err = s.scanFile(filepath.Join(dir, f.name), crc, i == 0, i == len(files)-1)
		if err != nil {
			return nil, err
		}
	}
	return s, nil
}

func (s *walScan) scanFile(path string, crc uint32, first, last bool) (uint32, error) {
	f, err := os.Open(path)
	if err != nil {
		return 0, fmt.Errorf("open the log: %w", err)
	}
	defer f.Close() //nolint:errcheck // Only read.
	dec := wal.NewDecoder(fileutil.NewFileReader(f))
	damage := func(off int64, format string, args ...any) error {
		return &DamageError{File: path, Offset: off, Reason: fmt.Sprintf(format, args...)}
	}
	for n := 0; ; n++ {
		off := dec.LastOffset()
		rec := &walpb.Record{}
		if err := dec.Decode(rec); err != nil {
			s.tail, s.end = path, off
			return dec.LastCRC(), s.endOfFile(f, path, off, last, err)
		}
		switch rec.GetType() {
		case wal.CrcType:
			if n == 0 && !first && rec.GetCrc() != crc {
				return 0, damage(off, "it does not continue the file before it")
			}
			if n != 0 && rec.GetCrc() != dec.LastCRC() {
				return 0, damage(off, "its checksums do not chain")
			}
			dec.UpdateCRC(rec.GetCrc())
		case wal.MetadataType:
			if s.metadata != nil && !slices.Equal(s.metadata, rec.GetData()) {
				return 0, damage(off, "it belongs to another log")
			}
			s.metadata = slices.Clone(rec.GetData())
		default:
			r, err := decodeLogRecord(rec)
			if err != nil {
				return 0, damage(off, "%v", err)
			}
			s.records = append(s.records, r)
		}
	}
}

func decodeLogRecord(rec *walpb.Record) (logRecord, error) {
	switch rec.GetType() {
	case wal.EntryType:
		e := &raftpb.Entry{}
		err := proto.Unmarshal(rec.GetData(), e)
		return logRecord{entry: e}, err
	case wal.StateType:
		st := &raftpb.HardState{}
		err := proto.Unmarshal(rec.GetData(), st)
		return logRecord{state: st}, err
	case wal.SnapshotType:
		p := &walpb.Snapshot{}
		err := proto.Unmarshal(rec.GetData(), p)
		return logRecord{snap: &raftpb.SnapshotMetadata{
			Index: new(p.GetIndex()), Term: new(p.GetTerm()), ConfState: p.GetConfState(),
		}}, err
	default:
		return logRecord{}, fmt.Errorf("unknown record type %d", rec.GetType())
	}
}

// endOfFile decides whether the decoding error at off is a clean end, a torn write or corruption.
func (s *walScan) endOfFile(f *os.File, path string, off int64, last bool, derr error) error {
	rest, err := io.ReadAll(io.NewSectionReader(f, off, math.MaxInt64-off))
	if err != nil {
		return fmt.Errorf("read the log: %w", err)
	}
	damage := func(reason string) error { return &DamageError{File: path, Offset: off, Reason: reason} }
	switch {
	case errors.Is(derr, io.EOF) && len(bytes.Trim(rest, "\x00")) == 0:
		if !last && len(rest) > 0 {
			return damage("it ends in zeros although another file follows")
		}
		return nil
	case !errors.Is(derr, io.EOF) && !errors.Is(derr, io.ErrUnexpectedEOF):
		return damage(derr.Error())
	case !last:
		return damage("it is truncated although another file follows")
	case laterBatch(rest, s.lastEntry()):
		return damage("a later batch, written after this place had been synced, is intact")
	}
	// A zero header followed by unsynced data needs no repair, because opening the log wipes that data.
	s.torn = s.torn || errors.Is(derr, io.ErrUnexpectedEOF)
	return nil
}

// lastEntry is the index of the last entry read; zero when the last batch read is complete.
func (s *walScan) lastEntry() uint64 {
	if len(s.records) == 0 {
		return 0
	}
	return s.records[len(s.records)-1].entry.GetIndex()
}

var castagnoli = crc32.MakeTable(crc32.Castagnoli)

// laterBatch reports whether rest contains a batch boundary, which proves that the data before rest was synced. A batch
// is either entries followed by one state record, or a single snapshot record. A record is valid if its checksum chains
// from the previous one.
//
// open is the index of the last entry before rest, if no state record followed it. If entry open+1 is intact, the
// damaged record is the state record that ended a batch.
func laterBatch(rest []byte, open uint64) bool {
	for start := 8; start+16 <= len(rest); start += 8 {
		rec, next, ok := frameAt(rest, start)
		if !ok {
			continue
		}
		ended := rec.GetType() == wal.StateType || rec.GetType() == wal.SnapshotType
		continues := open > 0 && entryIndex(rec) == open+1
		for crc := rec.GetCrc(); ; {
			rec, at, ok := frameAt(rest, next)
			if !ok || crc32.Update(crc, castagnoli, rec.GetData()) != rec.GetCrc() {
				break
			}
			if continues || rec.GetType() == wal.SnapshotType || (rec.GetType() == wal.EntryType && ended) {
				return true
			}
			ended = ended || rec.GetType() == wal.StateType
			crc, next = rec.GetCrc(), at
		}
	}
	return false
}

func entryIndex(rec *walpb.Record) uint64 {
	e := &raftpb.Entry{}
	if rec.GetType() != wal.EntryType || proto.Unmarshal(rec.GetData(), e) != nil {
		return 0
	}
	return e.GetIndex()
}

// frameAt decodes the frame at off: a length with padding in its top byte, then a record. It returns the record and the
// offset of the next frame, or false if no valid frame starts at off.
func frameAt(b []byte, off int) (*walpb.Record, int, bool) {
	if off+8 > len(b) {
		return nil, 0, false
	}
	field := binary.LittleEndian.Uint64(b[off:])
	size, pad := int64(field&^(uint64(0xff)<<56)), int64(0)
	if int64(field) < 0 {
		pad = int64(field >> 56 & 0x7)
	}
	if size < 4 || size > int64(len(b)-off-8)-pad || (size+pad)%8 != 0 {
		return nil, 0, false
	}
	rec := &walpb.Record{}
	if err := proto.Unmarshal(b[off+8:off+8+int(size)], rec); err != nil {
		return nil, 0, false
	}
	if t := rec.GetType(); t < wal.MetadataType || t > wal.SnapshotType || rec.Crc == nil {
		return nil, 0, false
	}
	return rec, off + 8 + int(size+pad), true
}
