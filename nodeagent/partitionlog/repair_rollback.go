package partitionlog

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/naradctl/naradctl-plane/internal/cluster"
	"github.com/naradctl/naradctl-plane/transfer/store"
)

// A log whose disk was rolled back, for example to a snapshot, has assigned offsets that it no longer knows of. To
// avoid reusing them, all its records are renumbered to much higher offsets. The log stays contiguous, so readers and
// moves need no special handling.
//
// The new segments are written next to the old ones under temporary names. Writing a state file whose log start lies in
// the first new segment commits the change. The next open gives the segments their final names and removes the old
// ones, which are now below the log start, as it does after retention.

// renumberStride is the spacing of the offsets at which renumbered logs start. It is far more than a log can have
// assigned since it last reported its high watermark.
const renumberStride = 1 << 40

const renumberedSuffix = ".new"

// renumberBase returns the new first offset for a log that is known to have reached end, and may have grown further.
func renumberBase(end cluster.Offset) cluster.Offset {
	return (end + renumberStride + renumberStride/2) / renumberStride * renumberStride
}

// reportedEnd holds the controllers' record of how far a log once extended, used to detect a rollback.
type reportedEnd struct {
	hwm cluster.Offset
	// rolledBack means that the log is known to have been rolled back, regardless of its length.
	rolledBack bool
}

func (r reportedEnd) behind(l *Log) bool { return r.rolledBack || l.LEO() < r.hwm }

// needsRenumbering reports whether l was rolled back and can be rewritten. For a damaged log the decision waits
// until the repair, which may restore its end. opMu is held.
func (ps *partitionState) needsRenumbering(l *Log) bool {
	if !ps.reached.behind(l) {
		ps.reached = reportedEnd{}
		return false
	}
	for _, g := range l.segments() {
		_, _ = l.inspect(context.Background(), g, nil) // the rewrite reports read errors
	}
	return !l.isDamaged()
}

// Reached tells the store a high watermark that the partition's active copy is known to have had on this node. A log
// that ends below hwm was rolled back, and is renumbered before any further append: immediately if the log is open, and
// otherwise on the next open. If anew is set, the log is renumbered regardless of its length. Renumbering calls
// Options.Renumbered.
func (s *Store) Reached(p cluster.PartitionID, hwm cluster.Offset, anew bool) error {
	ps := s.locked(p)
	defer ps.opMu.Unlock()
	m := ps.view.active
	if m == nil {
		return nil
	}
	ps.reached.hwm, ps.reached.rolledBack = max(ps.reached.hwm, hwm), ps.reached.rolledBack || anew
	l := ps.view.log
	if l == nil {
		return nil
	}
	if !ps.needsRenumbering(l) {
		return nil
	}
	// Callers that hold the old Log get NOT_OWNER, and then look up the new one.
	ps.view.Lock()
	ps.view.log = nil
	ps.view.Unlock()
	l, err := s.renumber(ps, m, l)
	if err != nil {
		return err
	}
	ps.setLog(l)
	return nil
}

// renumber closes a rolled-back log, rewrites it with new offsets and reopens it. The caller holds opMu.
func (s *Store) renumber(ps *partitionState, m *copyMeta, l *Log) (*Log, error) {
	epoch, token, end := l.Epoch(), l.Frozen(), l.LEO()
	if err := l.close(); err != nil {
		return nil, fmt.Errorf("renumber partition %s: %w", ps.p, err)
	}
	if err := l.rewrite(renumberBase(max(end, ps.reached.hwm))); err != nil {
		return nil, fmt.Errorf("renumber partition %s: %w", ps.p, err)
	}
	missing := uint64(max(end, ps.reached.hwm) - end)
	ps.reached, ps.finalized = reportedEnd{}, nil
	s.opts.Renumbered(ps.p, missing)
	return openLog(s, ps, m, epoch, token)
}

// rewrite gives the records of a closed log new offsets, starting at begin. It drops the hidden tail, which was never
// acknowledged.
func (l *Log) rewrite(begin cluster.Offset) error {
	l.view.RLock()
	old, segs, hwm := l.stateLocked(), l.view.segs, l.view.hwm
	l.view.RUnlock()
	first := old.LogStart
	if len(segs) > 0 {
		first = segs[0].base
	}
	shift := begin - first
	st := &state{Identity: old.Identity, LogStart: old.LogStart + shift}
	for _, g := range segs {
		if g.base >= hwm {
			break
		}
		n, err := l.rewriteSegment(g, hwm, shift)
		if err != nil {
			return err
		}
		st.Segments = append(st.Segments, segmentState{Base: g.base + shift, Sealed: true, Size: n, LastTime: g.last})
	}
	if n := len(st.Segments); n > 0 {
		st.Segments[n-1].Sealed = false
	} else {
		// An empty log needs an empty segment, because only the file's name records its end offset.
		if err := writeSynced(l.store.fs, l.path(segmentName(st.LogStart)+renumberedSuffix), nil); err != nil {
			return err
		}
		st.Segments = []segmentState{{Base: st.LogStart}}
	}
	for _, g := range old.Groups {
		st.Groups = append(st.Groups, store.GroupOffset{Group: shiftNote(g.Group, shift), Offset: g.Offset + shift})
	}
	for _, g := range old.Progress {
		g.Acked = slices.Clone(g.Acked)
		for i := range g.Acked {
			g.Acked[i].From, g.Acked[i].To = g.Acked[i].From+shift, g.Acked[i].To+shift
		}
		st.Progress = append(st.Progress, g)
	}
	if err := syncDir(l.store.fs, l.dir); err != nil {
		return err
	}
	return writeState(l.store.fs, l.dir, st.encode())
}

// rewriteSegment writes the segment's records below hwm to a new file and returns its length.
func (l *Log) rewriteSegment(g *segment, hwm, shift cluster.Offset) (n int64, err error) {
	f, err := l.store.gate().Create(l.path(segmentName(g.base+shift)+renumberedSuffix), rewriteOutput)
	if err != nil {
		return 0, err
	}
	defer func() { err = errors.Join(err, f.Close()) }()
	buf := make([]byte, 0, scanChunk+scanChunk/4)
	flush := func() {
		if err == nil {
			_, err = f.Write(buf)
		}
		n += int64(len(buf))
		buf = buf[:0]
	}
	rerr := readFrames(l.store.reads, l.path(g.name), 0, g.size, scanChunk, func(r store.Record, _, _ int64) bool {
		if r.Offset >= hwm {
			return false
		}
		if buf = appendFrame(buf, r.Offset+shift, &r); len(buf) >= scanChunk {
			flush()
		}
		return err == nil
	})
	flush()
	if bad, ok := errors.AsType[*badFrame](rerr); ok {
		rerr = corrupt(l.p, g.name, bad.pos, "no frame")
	}
	return n, errors.Join(rerr, err, f.Sync())
}

// finishRenumbering gives the segments of a committed renumbering their final names, and removes those of an
// uncommitted one.
func (s *Store) finishRenumbering(dir string, st *state) error {
	names, err := list(s.fs, dir)
	if err != nil {
		return err
	}
	changed := false
	for _, name := range names {
		final, ok := strings.CutSuffix(name, renumberedSuffix)
		base, segment := parseSegmentName(final)
		if !ok || !segment {
			continue
		}
		changed = true
		if slices.ContainsFunc(st.Segments, func(g segmentState) bool { return g.Base == base }) {
			err = s.fs.Rename(s.fs.PathJoin(dir, name), s.fs.PathJoin(dir, final))
		} else {
			err = s.gate().Remove(s.fs.PathJoin(dir, name), rewriteOutput)
		}
		if err != nil {
			return fmt.Errorf("finish renumbering: %w", err)
		}
	}
	if !changed {
		return nil
	}
	return syncDir(s.fs, dir)
}
