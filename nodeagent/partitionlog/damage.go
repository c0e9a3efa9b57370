package partitionlog

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"syscall"

	"github.com/naradctl/naradctl-plane/internal/cluster"
	"github.com/naradctl/naradctl-plane/internal/health"
	"github.com/naradctl/naradctl-plane/transfer/store"
)

// Damage is a damaged region of a file.
type Damage struct {
	File     string
	Position int64
	Cause    string
	// The records [From, To) are unreadable. The range is empty if no record is affected.
	From, To cluster.Offset
	// Estimated means that the end of the log was destroyed, so To is an upper bound.
	Estimated bool
}

// Error describes the damage. Read returns a Damage when it is asked for an unreadable record.
func (d Damage) Error() string {
	text := fmt.Sprintf("%s is damaged at byte %d: %s", d.File, d.Position, d.Cause)
	switch {
	case d.From == d.To:
		return text
	case d.Estimated:
		return fmt.Sprintf("%s; offsets from %d are unreadable", text, d.From)
	case d.From+1 == d.To:
		return fmt.Sprintf("%s; offset %d is unreadable", text, d.From)
	}
	return fmt.Sprintf("%s; offsets %d-%d are unreadable", text, d.From, d.To-1)
}

// Unwrap gives the damage the reason CORRUPT.
func (d Damage) Unwrap() error { return d.corrupt() }

func (d Damage) corrupt() *cluster.Error {
	return &cluster.Error{Reason: cluster.ReasonCorrupt, Message: d.Error(), Field: d.File}
}

// placeholderTime marks a placeholder. Agents assign record times, so a producer cannot create one.
const placeholderTime = -1

// IsPlaceholder reports whether r stands in for a record whose loss was accepted. A placeholder is an ordinary empty
// frame, so offsets stay contiguous for moves, followers and earlier releases.
func IsPlaceholder(r store.Record) bool {
	return r.Time == placeholderTime && len(r.Key) == 0 && len(r.Value) == 0
}

// Problems implements health.Reporter.
func (s *Store) Problems() []health.Problem { return s.problems.Problems() }

// Damage returns the damage found so far, in offset order.
func (l *Log) Damage() []Damage {
	if !l.isDamaged() {
		return nil
	}
	l.view.RLock()
	defer l.view.RUnlock()
	var out []Damage
	for _, g := range l.view.segs {
		if g.survey != nil {
			out = append(out, g.survey.damage...)
		}
	}
	return out
}

func (l *Log) isDamaged() bool {
	l.queue.Lock()
	defer l.queue.Unlock()
	return l.queue.damage != nil
}

// hasSurvey reports whether damage is recorded for a segment.
func (l *Log) hasSurvey(g *segment) bool {
	l.view.RLock()
	defer l.view.RUnlock()
	return g.survey != nil
}

// report records or clears a problem, unless the log is closed.
func (l *Log) report(cause health.Cause, err error) {
	l.queue.Lock()
	defer l.queue.Unlock()
	if !l.queue.closed {
		l.store.problems.Report(l.p, cause, err)
	}
}

// damage makes the log read-only: appends and moves fail with e until it is repaired. It returns e.
func (l *Log) damage(e *cluster.Error) error {
	l.queue.Lock()
	first := l.queue.damage == nil
	if first {
		l.queue.damage = e
	}
	reqs := l.queue.drainLocked()
	l.queue.Unlock()
	finish(reqs, 0, e)
	if first {
		l.report(health.Damaged, e)
		l.store.opts.Damaged(l.p, e)
	}
	return e
}

// suggestsDamage reports whether a read error is a reason to inspect the segment.
func suggestsDamage(err error) bool {
	_, bad := errors.AsType[*badFrame](err)
	return bad || notExist(err) || errors.Is(err, syscall.EIO)
}

// extentLocked returns what g should contain, or false if g is no longer part of the log.
func (l *Log) extentLocked(g *segment) (extent, bool) {
	x := extent{path: l.path(g.name), base: g.base, end: l.view.leo, size: g.size, sealed: g.sealed}
	x.newest, x.hasNewest = g.last, g.known || g.lastListed
	i := slices.Index(l.view.segs, g)
	switch {
	case i+1 < len(l.view.segs):
		x.end = l.view.segs[i+1].base
	case g.endUnknown:
		x.end = unknownEnd
	}
	return x, i >= 0
}

// inspect surveys a segment and records the result. The survey is empty if the segment was removed or cut meanwhile.
func (l *Log) inspect(ctx context.Context, g *segment, pace func(context.Context, int) error) (*survey, error) {
	l.view.RLock()
	x, present := l.extentLocked(g)
	cut := g.cut
	l.view.RUnlock()
	if !present {
		return &survey{}, nil
	}
	s, err := surveyor{fs: l.store.reads, pace: pace}.run(ctx, x)
	if closed := l.checkOpen(); closed != nil {
		return nil, closed // a closed log's files may have been moved or deleted, which is not damage
	}
	if err != nil {
		return nil, err
	}
	l.view.Lock()
	if !slices.Contains(l.view.segs, g) || g.cut != cut || x.sealed && !g.sealed {
		l.view.Unlock()
		return &survey{}, nil
	}
	if len(s.damage) == 0 {
		g.survey = nil
		l.view.Unlock()
		return s, nil
	}
	if g.survey == nil {
		l.view.seq++ // see stateLocked
	}
	g.survey = s
	l.view.Unlock()
	_ = l.damage(s.damage[0].corrupt()) // the returned survey reports the damage
	return s, nil
}

func (l *Log) segments() []*segment {
	l.view.RLock()
	defer l.view.RUnlock()
	return slices.Clone(l.view.segs)
}

// Verification is the result of verifying a part of a partition.
type Verification struct {
	// Records counts the intact records in the part.
	Records uint64
	// Bytes is the size of the part, TotalBytes that of the partition.
	Bytes, TotalBytes cluster.Bytes
	Damage            []Damage
	// Lost holds the offsets that earlier repairs replaced with placeholders.
	Lost cluster.OffsetRanges
	// Next is the offset at which to continue verifying, or zero at the end of the log.
	Next cluster.Offset
}

// verifyStep is the number of bytes after which Verify starts no further segment.
const verifyStep = 64 << 20

// Verify reads the next segments from disk, starting at an offset, and records any damage. If the files of a damaged
// log turn out to be intact, for example because they were restored from a backup, it accepts appends again.
// Blocks that were unreadable are tried again.
func (s *Store) Verify(ctx context.Context, p cluster.PartitionID, from cluster.Offset) (Verification, error) {
	l, err := s.Log(p)
	if err != nil {
		if ps := s.known(p); ps != nil {
			ps.opMu.Lock()
			defer ps.opMu.Unlock()
			if err := s.retryState(ctx, ps); err != nil {
				return Verification{}, err
			}
			if damage := s.closedDamage(ps); len(damage) > 0 {
				return Verification{Damage: damage}, nil
			}
		}
		return Verification{}, err
	}
	out := Verification{TotalBytes: l.Size()}
	for _, g := range l.segments() {
		if g.base < from {
			continue
		}
		if out.Bytes >= verifyStep {
			out.Next = g.base
			return out, nil
		}
		s.reads.Retry(ctx, l.path(g.name))
		l.evict(g)
		found, err := l.inspect(ctx, g, nil)
		if err != nil {
			return out, err
		}
		out.Records += found.records
		out.Bytes += cluster.Bytes(found.size)
		out.Damage = append(out.Damage, found.damage...)
		out.Lost = appendRanges(out.Lost, found.lost...)
	}
	if err := l.checkState(); err != nil && len(l.Damage()) == 0 {
		return out, err
	}
	if l.isDamaged() && len(l.Damage()) == 0 {
		_, err = s.Repair(ctx, p, RepairOptions{})
	}
	return out, err
}

// checkLastBlock looks for damage after an append to g has failed. The kernel reads a partly filled block before it
// writes to it, so an unreadable one would fail every further append, and be read by each.
func (l *Log) checkLastBlock(g *segment, appendErr error) {
	if g.size == 0 || !errors.Is(appendErr, syscall.EIO) {
		return
	}
	f, err := l.store.reads.Open(l.path(g.name))
	if err != nil {
		return // the append's own error is reported
	}
	_, err = f.ReadAt(make([]byte, 1), g.size-1)
	_ = f.Close() // read-only
	if errors.Is(err, syscall.EIO) {
		_, _ = l.inspect(l.store.life, g, nil) // it records the damage
	}
}

// evict drops a segment from the page cache, so that the next read tests the disk.
func (l *Log) evict(g *segment) {
	if f, err := l.store.fs.Open(l.path(g.name)); err == nil {
		dropCached(f)
		_ = f.Close() // read-only
	}
}

// appendRanges appends ascending ranges, merging those that touch.
func appendRanges(to cluster.OffsetRanges, more ...cluster.OffsetRange) cluster.OffsetRanges {
	for _, r := range more {
		if n := len(to); n > 0 && to[n-1].To == r.From {
			to[n-1].To = r.To
		} else if r.From < r.To {
			to = append(to, r)
		}
	}
	return to
}
