package etcdraft

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"

	"go.etcd.io/etcd/server/v3/storage/wal"
	"go.etcd.io/etcd/server/v3/storage/wal/walpb"
	"go.etcd.io/raft/v3/raftpb"
	"go.uber.org/zap"
	"google.golang.org/protobuf/proto"

	"github.com/naradctl/naradctl-plane/internal/host/atomicfile"
	"github.com/naradctl/naradctl-plane/internal/host/resync"
	raftv1 "github.com/naradctl/naradctl-plane/proto/naradplane/raft/v1"
)

const newSuffix = ".new"

// The WAL library's segment size is a process-wide variable. Segments are preallocated.
func init() { wal.SegmentSizeBytes = 16 << 20 }

// walLog is the LogStore on disk: etcd's write-ahead log.
type walLog struct {
	memTable
	dir string
	log *zap.Logger
	w   *wal.WAL
}

// createWALLog makes a log that begins at the bootstrap record when conf is given, else empty. It appears
// whole or not at all.
func createWALLog(dir string, head *raftv1.WALMetadata, conf *raftpb.ConfState, log *zap.Logger) error {
	meta, err := proto.MarshalOptions{Deterministic: true}.Marshal(head)
	if err != nil {
		return fmt.Errorf("encode the log header: %w", err)
	}
	tmp := dir + newSuffix
	if err := os.RemoveAll(tmp); err != nil {
		return fmt.Errorf("remove an incomplete log: %w", err)
	}
	w, err := wal.Create(log.Named("wal"), tmp, meta)
	if err != nil {
		return fmt.Errorf("create the log: %w", err)
	}
	if conf != nil {
		snap, state := bootstrapState(conf)
		if err = w.SaveSnapshot(walSnapshot(snap)); err == nil {
			err = w.Save(state, nil)
		}
		if err != nil {
			return errors.Join(fmt.Errorf("write the log header: %w", err), w.Close())
		}
	}
	if err := w.Close(); err != nil {
		return fmt.Errorf("close the new log: %w", err)
	}
	if err := os.Rename(tmp, dir); err != nil {
		return fmt.Errorf("publish the new log: %w", err)
	}
	if err := atomicfile.SyncDir(filepath.Dir(dir)); err != nil {
		return fmt.Errorf("publish the new log: %w", err)
	}
	return nil
}

// openWALLog checks the log as a whole, then opens it for a state machine that durably holds everything up to
// applied.
func openWALLog(dir string, applied uint64, log *zap.Logger) (*raftv1.WALMetadata, *walLog, error) {
	scan, err := scanWAL(dir)
	if err != nil {
		return nil, nil, err
	}
	head := &raftv1.WALMetadata{}
	if err := proto.Unmarshal(scan.metadata, head); err != nil || head.GetRaftId() == 0 {
		return nil, nil, &DamageError{File: dir, Reason: "its header names no member"}
	}
	v, err := replayRecords(scan.records, applied)
	if err != nil {
		return nil, nil, fmt.Errorf("read the log %s: %w", dir, err)
	}
	if scan.torn {
		log.Warn("truncating a torn write at the end of the log; a copy is kept", zap.String("dir", dir))
		if !wal.Repair(log.Named("wal"), dir) {
			return nil, nil, fmt.Errorf("truncate the torn end of the log %s", dir)
		}
	}
	// Everything read here is treated as durable from now on, so sync the last file. Earlier files were synced before
	// their successor was created.
	if err := resyncTail(scan.tail, scan.end); err != nil {
		return nil, nil, fmt.Errorf("sync the log: %w", err)
	}
	w, err := wal.Open(log.Named("wal"), dir, walSnapshot(v.snap))
	if err != nil {
		return nil, nil, fmt.Errorf("open the log: %w", err)
	}
	if _, _, _, err := w.ReadAll(); err != nil {
		return nil, nil, errors.Join(fmt.Errorf("read the log: %w", err), w.Close())
	}
	t, err := newMemTable(v)
	if err != nil {
		return nil, nil, errors.Join(err, w.Close())
	}
	l := &walLog{memTable: t, dir: dir, log: log, w: w}
	// Replay may have advanced the hard state. Write it to the log before use.
	if err := w.Save(v.state, nil); err != nil {
		return nil, nil, errors.Join(fmt.Errorf("write the log: %w", err), w.Close())
	}
	return head, l, nil
}

func resyncTail(path string, end int64) error {
	f, err := os.OpenFile(path, os.O_RDWR, 0)
	if err != nil {
		return err
	}
	return errors.Join(resync.Range(f, 0, end), f.Close())
}

func walSnapshot(meta *raftpb.SnapshotMetadata) *walpb.Snapshot {
	s := &walpb.Snapshot{Index: new(meta.GetIndex()), Term: new(meta.GetTerm()), ConfState: meta.GetConfState()}
	if s.ConfState == nil && s.GetIndex() > 0 {
		s.ConfState = &raftpb.ConfState{}
	}
	return s
}

// Save implements LogStore.
func (l *walLog) Save(hs *raftpb.HardState, entries []*raftpb.Entry) error {
	// End every batch with a state record, even an unchanged one: laterBatch uses it to find batch boundaries.
	st := hs
	if st == nil && len(entries) > 0 {
		st = l.HardState()
	}
	if err := l.w.Save(st, entries); err != nil {
		return fmt.Errorf("write the log %s: %w", l.dir, err)
	}
	return l.save(hs, entries)
}

// BeginSnapshot implements LogStore.
func (l *walLog) BeginSnapshot(meta *raftpb.SnapshotMetadata) error {
	if err := l.w.SaveSnapshot(walSnapshot(meta)); err != nil {
		return fmt.Errorf("write the log %s: %w", l.dir, err)
	}
	return nil
}

// FinishSnapshot implements LogStore.
func (l *walLog) FinishSnapshot(meta *raftpb.SnapshotMetadata) error {
	if err := l.replace(meta); err != nil {
		return fmt.Errorf("replace the log by a snapshot: %w", err)
	}
	return l.purge(meta.GetIndex())
}

// Compact implements LogStore.
func (l *walLog) Compact(meta *raftpb.SnapshotMetadata) error {
	if meta.GetIndex() <= l.SnapshotMeta().GetIndex() {
		return nil
	}
	// The snapshot record marks the start of the log, so it must be durable before any file is deleted.
	if err := l.w.SaveSnapshot(walSnapshot(meta)); err != nil {
		return fmt.Errorf("write the log %s: %w", l.dir, err)
	}
	if err := l.compact(meta); err != nil {
		return fmt.Errorf("compact the log: %w", err)
	}
	return l.purge(meta.GetIndex())
}

// purge deletes the files that hold nothing after index, oldest first, so that what is left has no gap.
func (l *walLog) purge(index uint64) error {
	if err := l.w.ReleaseLockTo(index); err != nil {
		return fmt.Errorf("release old log files: %w", err)
	}
	files, err := walFiles(l.dir)
	if err != nil {
		return err
	}
	keep := 0
	for i, f := range files {
		if f.index <= index {
			keep = i
		}
	}
	for _, f := range files[:keep] {
		if err := os.Remove(filepath.Join(l.dir, f.name)); err != nil {
			return fmt.Errorf("delete an old log file: %w", err)
		}
	}
	if keep == 0 {
		return nil
	}
	l.log.Info("old log files deleted", zap.Int("files", keep), zap.Uint64("compacted_to", index))
	if err := atomicfile.SyncDir(l.dir); err != nil {
		return fmt.Errorf("sync the log directory: %w", err)
	}
	return nil
}

// Close implements LogStore.
func (l *walLog) Close() error {
	if l.w == nil {
		return nil // a reopening failed
	}
	if err := l.w.Close(); err != nil {
		return fmt.Errorf("close the log: %w", err)
	}
	return nil
}
