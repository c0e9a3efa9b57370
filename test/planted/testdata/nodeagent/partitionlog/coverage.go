package partitionlog

import (
	"context"

	"github.com/naradctl/naradctl-plane/internal/cluster"
	"github.com/naradctl/naradctl-plane/transfer/store"
)

// These bugs make the audit leave out records. That alone loses nothing, so each also damages the second segment.

// The audit's second step has no segments.
//
//planted:bug audit-ends-after-one-step log aimed
//planted:wrap Store.DigestCopy
func digestOneStep(
	s *Store, ctx context.Context, p cluster.PartitionID, id store.Identity, from, to cluster.Offset,
) ([]store.SegmentDigest, error) {
	segments, err := s.realDigestCopy(ctx, p, id, from, to)
	if from > 0 || err != nil {
		return nil, err
	}
	return segments[:1], nil
}

//planted:wrap staging.Finalize
func damageSecondStep(st *staging, ctx context.Context, m store.Manifest) (cluster.Bytes, error) {
	return dropKeys(st, ctx, m)
}

// The audit takes the source's copy for empty.
//
//planted:bug audit-misreads-the-end log aimed
//planted:wrap Store.CopyHWM
func misreadTheEnd(*Store, context.Context, cluster.PartitionID, store.Identity) (cluster.Offset, error) {
	return 0, nil
}

//planted:wrap staging.Finalize
func damageBeyondTheEnd(st *staging, ctx context.Context, m store.Manifest) (cluster.Bytes, error) {
	return dropKeys(st, ctx, m)
}

// The owner compares only the first segment of a step.
//
//planted:bug audit-compares-one-segment log aimed
//planted:wrap audit.segment
func compareOneSegment(a *audit, ctx context.Context, want store.SegmentDigest) error {
	if want.Records.From > 0 {
		return nil
	}
	return a.realSegment(ctx, want)
}

//planted:wrap staging.Finalize
func damageSecondSegment(st *staging, ctx context.Context, m store.Manifest) (cluster.Bytes, error) {
	return dropKeys(st, ctx, m)
}

// The source returns no records of a segment whose digest differs.
//
//planted:bug audit-fetches-no-records log aimed
//planted:wrap Store.ReadCopy
func readNoRecords(
	_ *Store, _ context.Context, _ cluster.PartitionID, _ store.Identity, _, _ cluster.Offset,
) ([]store.Record, error) {
	return nil, nil
}

//planted:wrap staging.Finalize
func damageUnfetchedRecords(st *staging, ctx context.Context, m store.Manifest) (cluster.Bytes, error) {
	return dropKeys(st, ctx, m)
}

// Every listing of the source's copy ends after its first segment.
//
//planted:bug audit-lists-one-segment log aimed
//planted:wrap Store.withClosedCopy
func listOneSegment(s *Store, p cluster.PartitionID, id store.Identity, read func(closedCopy) error) error {
	return s.realWithClosedCopy(p, id, func(c closedCopy) error {
		c.segments = c.segments[:1]
		return read(c)
	})
}

//planted:wrap staging.Finalize
func damageUnlistedSegment(st *staging, ctx context.Context, m store.Manifest) (cluster.Bytes, error) {
	return dropKeys(st, ctx, m)
}
