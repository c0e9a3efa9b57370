package partitionlog

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"io"
	"slices"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/naradctl/naradctl-plane/internal/cluster"
	"github.com/naradctl/naradctl-plane/transfer/store"
)

const (
	// damagedName is the directory that keeps damaged files. The store never deletes them.
	damagedName  = "damaged"
	repairSuffix = ".repair"
	// maxPlaceholders is more records than a segment can hold.
	maxPlaceholders = 2 * maxSegmentBytes / FrameOverhead
)

// RepairOptions control Store.Repair.
type RepairOptions struct {
	// Fetch returns the first consecutive records in [from, to) that another copy holds, with this log's offsets,
	// or none. It may be nil.
	Fetch func(ctx context.Context, from, to cluster.Offset) ([]store.Record, error)
	// AcceptLoss holds the offsets that may be given up.
	AcceptLoss cluster.OffsetRanges
	// AcceptStateLoss allows rebuilding an unreadable state file.
	AcceptStateLoss bool
	DryRun          bool
	// MovesEnded means that the partition's outbound markers all belong to quarantined copies.
	MovesEnded bool
}

// checkLoss returns BLOCKED unless the offsets may be given up.
func (o RepairOptions) checkLoss(lost cluster.OffsetRange) error {
	covers := func(a cluster.OffsetRange) bool { return a.From <= lost.From && lost.To <= a.To }
	if o.DryRun || slices.ContainsFunc(o.AcceptLoss, covers) {
		return nil
	}
	return cluster.Errorf(cluster.ReasonBlocked,
		"offsets %d-%d cannot be restored and their loss was not accepted; nothing was changed", lost.From, lost.To-1)
}

// Repaired describes a repair.
type Repaired struct {
	Damage         []Damage
	Restored, Lost cluster.OffsetRanges
	// Estimated means that the end of the last lost range is an upper bound.
	Estimated bool
	// StateLost means that the state file was rebuilt without the consumer groups.
	StateLost bool
	// Kept holds the new paths of the damaged files.
	Kept []string
}

// Repair rewrites the segments known to be damaged and reopens the log. Every record keeps its offset: an unreadable
// one is fetched, or replaced with a placeholder. It returns BLOCKED and changes nothing if the loss is not accepted.
//
// Each segment is replaced by an atomic rename, so after a crash it is either repaired or still damaged.
//
// Blocks that were unreadable are tried again first, so that an error from which the disk has recovered loses nothing.
func (s *Store) Repair(ctx context.Context, p cluster.PartitionID, o RepairOptions) (Repaired, error) {
	if l, err := s.Log(p); err == nil {
		for _, g := range l.segments() {
			s.reads.Retry(ctx, l.path(g.name))
		}
	}
	return s.repairKnown(ctx, p, o)
}

// repairKnown is Repair without another attempt at the segments' unreadable blocks.
func (s *Store) repairKnown(ctx context.Context, p cluster.PartitionID, o RepairOptions) (Repaired, error) {
	ps := s.known(p)
	if ps == nil {
		return Repaired{}, notOwner(p)
	}
	ps.repairing.Lock()
	defer ps.repairing.Unlock()
	l := ps.open()
	if l == nil {
		return s.rebuildState(ctx, ps, o)
	}
	if !l.isDamaged() {
		return Repaired{}, nil
	}
	// A damaged log refuses appends. Wait for the one that may still be in progress.
	if err := l.lock(); err != nil {
		return Repaired{}, err
	}
	<-l.write

	r := &repair{log: l, opts: o}
	defer r.removeTemporaryFiles()
	for _, g := range l.segments() {
		if err := r.rewrite(ctx, g); err != nil {
			return Repaired{}, err
		}
	}
	if o.DryRun {
		return r.result, nil
	}
	err := r.install(ps)
	return r.result, err
}

// repair is one call of Store.Repair.
type repair struct {
	log       *Log
	opts      RepairOptions
	result    Repaired
	rewritten []*segmentWriter
}

// segmentWriter writes the replacement of a segment.
type segmentWriter struct {
	segment    *segment
	out        *bufio.Writer
	size, last int64
}

func (w *segmentWriter) write(r store.Record) error {
	n, err := w.out.Write(appendFrame(w.out.AvailableBuffer(), r.Offset, &r))
	w.size += int64(n)
	w.last = max(w.last, r.Time)
	return err
}

// rewrite writes a synced replacement next to g, if g is damaged.
func (r *repair) rewrite(ctx context.Context, g *segment) (err error) {
	l, fs := r.log, r.log.store.reads
	l.view.RLock()
	x, _ := l.extentLocked(g)
	damaged := g.survey != nil
	l.view.RUnlock()
	if !damaged {
		return nil
	}
	w := &segmentWriter{segment: g, out: bufio.NewWriterSize(io.Discard, minReadChunk)}
	if !r.opts.DryRun {
		var f vfs.File
		if f, err = r.create(x.path + repairSuffix); err != nil {
			return fmt.Errorf("write the repaired segment: %w", err)
		}
		r.rewritten = append(r.rewritten, w)
		w.out.Reset(f)
		defer func() { err = errors.Join(err, w.out.Flush(), f.Sync(), f.Close()) }()
	}
	replace := func(d Damage) error { return r.replace(ctx, w, d, x.size-d.Position) }
	found, err := surveyor{fs: fs}.run(ctx, x)
	if err != nil {
		return err
	}
	if found.foreign {
		return replace(found.damage[0])
	}
	_, err = surveyor{fs: fs, onRecord: w.write, onDamage: replace}.run(ctx, x)
	return err
}

// create creates a file in the log's directory, and the directory too if it was deleted.
func (r *repair) create(path string) (vfs.File, error) {
	s := r.log.store
	ps := s.stateOf(r.log.p)
	ps.opMu.Lock()
	defer ps.opMu.Unlock()
	if err := r.log.checkOpen(); err != nil {
		return nil, err
	}
	if err := s.remakeDir(r.log.dir); err != nil {
		return nil, err
	}
	return s.gate().Create(path, rewriteOutput)
}

// remakeDir durably creates a partition's directory, <place>/<topic>/<index>, which an operator may have deleted.
func (s *Store) remakeDir(dir string) error {
	if err := s.fs.MkdirAll(dir, dirMode); err != nil {
		return err
	}
	topic := s.fs.PathDir(dir)
	return s.syncParents(dir, topic, s.fs.PathDir(topic))
}

// replace writes the records of a damaged region. rest is the segment's expected size from the region's start.
func (r *repair) replace(ctx context.Context, w *segmentWriter, d Damage, rest int64) error {
	r.result.Damage = append(r.result.Damage, d)
	next, end, start := d.From, d.To, w.size
	if d.Estimated {
		end = unknownEnd
	}
	for next < end && r.opts.Fetch != nil {
		records, err := r.opts.Fetch(ctx, next, end)
		if err != nil {
			return err
		}
		if len(records) == 0 {
			break
		}
		for _, rec := range records {
			if rec.Offset < next || rec.Offset >= end {
				return cluster.Errorf(cluster.ReasonBug, "fetched offset %d, want %d to %d", rec.Offset, next, end)
			}
			if err := r.giveUp(w, next, rec.Offset); err != nil {
				return err
			}
			if err := w.write(rec); err != nil {
				return err
			}
			next = rec.Offset + 1
			r.result.Restored = r.result.Restored.Add(rec.Offset)
		}
	}
	if d.Estimated {
		// Retire every offset that the bytes still missing could have contained.
		end = next + maxRecordsIn(rest-(w.size-start))
		r.result.Estimated = end > next
	}
	return r.giveUp(w, next, end)
}

// giveUp writes placeholders for [from, to).
func (r *repair) giveUp(w *segmentWriter, from, to cluster.Offset) error {
	if from == to {
		return nil
	}
	if to-from > maxPlaceholders {
		return cluster.Errorf(cluster.ReasonBlocked,
			"offsets %d-%d cannot have been one segment: check %s for files that do not belong there",
			from, to-1, r.log.dir)
	}
	lost := cluster.OffsetRange{From: from, To: to}
	if err := r.opts.checkLoss(lost); err != nil {
		return err
	}
	r.result.Lost = appendRanges(r.result.Lost, lost)
	for offset := from; offset < to; offset++ {
		if err := w.write(store.Record{Offset: offset, Time: placeholderTime}); err != nil {
			return err
		}
	}
	return nil
}

func (r *repair) removeTemporaryFiles() {
	for _, w := range r.rewritten {
		// After a successful repair the file is already gone.
		_ = r.log.store.gate().Remove(r.log.path(w.segment.name+repairSuffix), rewriteOutput)
	}
}

// install closes the log, swaps the files and opens it again, also if the swap failed.
func (r *repair) install(ps *partitionState) error {
	old, s := r.log, r.log.store
	ps.opMu.Lock()
	defer ps.opMu.Unlock()
	if ps.view.log != old {
		return notOwner(ps.p)
	}
	// No freeze can follow: a damaged log accepts only a fence, which waits for opMu.
	if err := old.change(context.Background(), func() error {
		old.noteExact(r.result)
		old.noteLost(r.result.Lost)
		return nil
	}); err != nil {
		return err
	}
	_ = old.close() // everything acknowledged is synced
	swapErr := r.swap()
	l, err := s.openChecked(ps, old.Epoch(), nil)
	if err == nil {
		old.view.RLock()
		l.SetRetention(old.view.retention)
		old.view.RUnlock()
	}
	ps.setLog(l)
	return errors.Join(swapErr, err)
}

func (r *repair) swap() error {
	l, fs := r.log, r.log.store.fs
	for _, w := range r.rewritten {
		g := w.segment
		if err := l.store.keep(l.p, g.name, &r.result); err != nil {
			return err
		}
		if err := fs.Rename(l.path(g.name+repairSuffix), l.path(g.name)); err != nil {
			return fmt.Errorf("install the repaired segment: %w", err)
		}
		l.changedState(func() {
			g.cut++ // a move must not reuse bytes that it staged from the damaged file
			g.size, g.last = w.size, w.last
			g.survey = nil
		})
	}
	if err := syncDir(fs, l.dir); err != nil {
		return err
	}
	l.view.RLock()
	st := l.stateLocked()
	l.view.RUnlock()
	return writeState(fs, l.dir, st.encode())
}

// keep links or copies a damaged file out of the active copy's directory, which a later move would delete.
func (s *Store) keep(p cluster.PartitionID, name string, result *Repaired) error {
	from := s.fs.PathJoin(s.activeDir(p), name)
	if _, err := s.fs.Stat(from); notExist(err) {
		return nil
	}
	to, err := s.retainedPath(p, name)
	if err == nil {
		err = vfs.LinkOrCopy(s.fs, from, to)
	}
	if err != nil {
		return fmt.Errorf("keep the damaged file: %w", err)
	}
	result.Kept = append(result.Kept, to)
	return syncDir(s.fs, s.fs.PathDir(to))
}

// retainedPath returns an unused path for a file in the partition's damaged directory, which it creates.
func (s *Store) retainedPath(p cluster.PartitionID, name string) (string, error) {
	dir := s.placeDir(damagedName, p)
	if err := s.remakeDir(dir); err != nil {
		return "", err
	}
	taken, err := list(s.fs, dir)
	free := name
	for n := 2; slices.Contains(taken, free); n++ {
		free = fmt.Sprintf("%s.%d", name, n)
	}
	return s.fs.PathJoin(dir, free), err
}
