package transfer

import (
	"context"
	"errors"
	"fmt"

	"github.com/naradctl/naradctl-plane/internal/cluster"
	"github.com/naradctl/naradctl-plane/internal/extension"
	"github.com/naradctl/naradctl-plane/transfer/store"
)

// checkCovered requires that the source's copy has no record of a step that the owner did not compare. Such offsets are
// harmless if they have expired or are damaged on the source. A correct step over an intact copy leaves none to read.
//
// Invariant I9: a list of segments or a page of records that ends early must not pass for the end of the log.
func (r *Reclaimer) checkCovered(
	ctx context.Context, st *extension.Abilities, m Marker, gaps []cluster.OffsetRange,
) ([]store.Mismatch, error) {
	for _, gap := range gaps {
		var detail string
		switch first, found, err := firstRecord(ctx, st, m, gap); {
		case cluster.ReasonOf(err) == cluster.ReasonBug:
			detail = fmt.Sprintf("the audit did not compare the records from %d on: %v", gap.From, err)
		case err != nil:
			return nil, err
		case found:
			detail = fmt.Sprintf("the audit did not compare record %d, although the log ends at %d", first, m.FrozenHWM)
		default:
			continue
		}
		// A transient read error on the source looks the same, so the step is repeated once.
		if r.audits.get(m).failure != detail {
			return nil, errors.New(detail)
		}
		return []store.Mismatch{{Detail: detail}}, nil
	}
	return nil, nil
}

// uncovered returns the parts of a step that the owner has not compared. It leaves those below the start of the owner's
// log to checkExpired.
func uncovered(step cluster.OffsetRange, sent []store.SegmentDigest, found store.LogAudit) []cluster.OffsetRange {
	covered := found.Covered
	if len(covered) == 0 { // an owner before 0.8 does not report them
		for _, s := range sent {
			covered = append(covered, s.Records)
		}
	}
	var gaps []cluster.OffsetRange
	at := max(step.From, found.LogStart)
	for _, r := range covered {
		if to := min(r.From, step.To); at < to {
			gaps = append(gaps, cluster.OffsetRange{From: at, To: to})
		}
		at = max(at, r.To)
	}
	if at < step.To {
		gaps = append(gaps, cluster.OffsetRange{From: at, To: step.To})
	}
	return gaps
}

// firstRecord returns the first readable record in a range of the source's copy. It avoids ReadCopy if it can, because
// the owner's comparison has already relied on that.
func firstRecord(
	ctx context.Context, st *extension.Abilities, m Marker, in cluster.OffsetRange,
) (first cluster.Offset, found bool, _ error) {
	if st.SourceAuditor != nil {
		const forever = 0
		first, left, err := st.SourceAuditor.Unexpired(ctx, m.Partition, m.Identity, in, forever)
		return first, left > 0, err
	}
	records, err := st.LogAuditor.ReadCopy(ctx, m.Partition, m.Identity, in.From, in.To)
	if len(records) == 0 {
		return 0, false, err
	}
	return records[0].Offset, true, err
}
