package partitionlog

import (
	"bytes"
	"context"
	"fmt"
	"slices"

	"github.com/naradctl/naradctl-plane/internal/cluster"
	"github.com/naradctl/naradctl-plane/transfer/store"
)

// This file is the owner's side of an audit. Segments normally equal the source's byte for byte. Only one that does not
// is surveyed, repaired and compared record by record, because a cut hidden tail or damage on the source is harmless.

// AuditSegments implements store.LogAuditor.
func (s *Store) AuditSegments(
	ctx context.Context, p cluster.PartitionID, move cluster.MoveID, segments []store.SegmentDigest,
	fetch store.FetchRecords,
) (store.LogAudit, error) {
	a := &audit{store: s, p: p, move: move, fetch: fetch}
	for _, want := range segments {
		if err := a.segment(ctx, want); err != nil {
			return store.LogAudit{}, err
		}
	}
	return a.result, nil
}

// ReadOwned implements store.LogAuditor.
func (s *Store) ReadOwned(
	p cluster.PartitionID, from cluster.Offset, limit int,
) (records []store.Record, start cluster.Offset, _ error) {
	l, err := s.Log(p)
	if err != nil {
		return nil, 0, err
	}
	records, err = l.Read(from, limit, copyPage)
	if err != nil && cluster.ReasonOf(err) != cluster.ReasonCorrupt {
		return nil, 0, err
	}
	size := 0
	for i := range records {
		size += frameSize(&records[i])
	}
	return slices.DeleteFunc(records, IsPlaceholder), l.LogStart(), s.opts.Pacer.Wait(s.life, size)
}

// audit is one call of AuditSegments.
type audit struct {
	store  *Store
	p      cluster.PartitionID
	move   cluster.MoveID
	fetch  store.FetchRecords
	result store.LogAudit
}

func (a *audit) segment(ctx context.Context, want store.SegmentDigest) error {
	l, err := a.store.Log(a.p)
	if err != nil {
		return err
	}
	records := want.Records
	start := l.LogStart()
	if l.replacedSince(a.move, records.To-1) {
		a.mismatch(records, "the owner's log was rolled back or recreated, and no longer has these offsets")
		return nil
	}
	if start >= records.To {
		return nil // expired
	}
	if same, err := l.hasSegment(ctx, want); same || err != nil {
		return err
	}
	if l, err = a.repair(ctx, l, records); err != nil {
		return err
	}
	if same, err := l.hasSegment(ctx, want); same || err != nil {
		return err
	}
	return a.compareRecords(ctx, l, records)
}

func (a *audit) mismatch(segment cluster.OffsetRange, format string, args ...any) {
	found := store.Mismatch{File: segmentName(segment.From), Detail: fmt.Sprintf(format, args...)}
	a.result.Mismatches = append(a.result.Mismatches, found)
}

// holding returns the segments that should contain any of the records.
func (l *Log) holding(records cluster.OffsetRange) []*segment {
	l.view.RLock()
	defer l.view.RUnlock()
	var out []*segment
	for i, g := range l.view.segs {
		if g.base < records.To && (i+1 == len(l.view.segs) || l.view.segs[i+1].base > records.From) {
			out = append(out, g)
		}
	}
	return out
}

// hasSegment reports whether the disk holds a segment that starts with the bytes of want, and the log serves them.
func (l *Log) hasSegment(ctx context.Context, want store.SegmentDigest) (bool, error) {
	segments := l.holding(want.Records)
	if len(segments) != 1 || segments[0].base != want.Records.From || l.HWM() < want.Records.To {
		return false, nil
	}
	g := segments[0]
	l.view.RLock()
	size, sealed, damaged := g.size, g.sealed, g.survey != nil
	l.view.RUnlock()
	if damaged || size < int64(want.Size) {
		return false, nil
	}
	stamp, err := l.store.stampOf(l.path(g.name))
	if err != nil {
		return false, err
	}
	l.evict(g)
	digest, err := l.store.digestFile(ctx, l.path(g.name), int64(want.Size))
	if sealed {
		l.evict(g) // consumers mostly read the end of the log
	}
	if suggestsDamage(err) {
		return false, nil
	}
	same := err == nil && digest == want.Digest
	if same {
		l.markVerified(g, stamp)
	}
	return same, err
}

// repair surveys the segments that hold the records, and restores any damage from the source's copy. It returns the
// log, which a repair reopens.
func (a *audit) repair(ctx context.Context, l *Log, records cluster.OffsetRange) (*Log, error) {
	damaged := false
	for _, g := range l.holding(records) {
		found, err := l.inspect(ctx, g, nil)
		if err != nil {
			return nil, err
		}
		damaged = damaged || len(found.damage) > 0
	}
	if !damaged {
		return l, nil
	}
	sl := a.store.slot(a.p)
	if sl.auditRepairing.Swap(true) {
		return nil, cluster.Errorf(cluster.ReasonBlocked, "another audit is repairing partition %s", a.p)
	}
	defer sl.auditRepairing.Store(false)
	// Invariant I3: only the hidden tail may be given up, because it was never acknowledged.
	hidden := cluster.OffsetRange{From: l.HWM(), To: l.LEO()}
	done, err := a.store.Repair(ctx, a.p, RepairOptions{Fetch: a.fetch, AcceptLoss: cluster.OffsetRanges{hidden}})
	if err != nil {
		return nil, fmt.Errorf("repair from the source's copy: %w", err)
	}
	for _, d := range done.Damage {
		if name := a.store.fs.PathBase(d.File); !slices.Contains(a.result.Repaired, name) {
			a.result.Repaired = append(a.result.Repaired, name)
		}
	}
	return a.store.Log(a.p)
}

// compareRecords records a mismatch unless the log has every unexpired record that the source can read.
func (a *audit) compareRecords(ctx context.Context, l *Log, records cluster.OffsetRange) error {
	var own []store.Record
	for from := records.From; from < records.To; {
		page, err := a.fetch(ctx, from, records.To)
		if err != nil || len(page) == 0 {
			return err
		}
		for _, want := range page {
			if want.Offset < from {
				return cluster.Errorf(cluster.ReasonBug, "fetched offset %d, want %d or later", want.Offset, from)
			}
			from = want.Offset + 1
			for len(own) > 0 && own[0].Offset < want.Offset {
				own = own[1:]
			}
			if len(own) == 0 {
				if own, err = l.Read(want.Offset, len(page), copyPage); err != nil {
					return err
				}
			}
			switch missing := len(own) == 0 || own[0].Offset != want.Offset || IsPlaceholder(own[0]); {
			case IsPlaceholder(want), missing && want.Offset < l.LogStart():
			case missing:
				a.mismatch(records, "the owner lacks record %d", want.Offset)
				return nil
			case !sameRecord(own[0], want):
				a.mismatch(records, "the owner has a different record %d", want.Offset)
				return nil
			}
		}
	}
	return nil
}

func sameRecord(a, b store.Record) bool {
	return a.Time == b.Time && bytes.Equal(a.Key, b.Key) && bytes.Equal(a.Value, b.Value)
}
