package transfer

import (
	"context"

	"github.com/naradctl/naradctl-plane/internal/cluster"
	"github.com/naradctl/naradctl-plane/transfer/store"
)

// The source digests the segments of an audit's next step while the owner compares those of the current one, so that
// both disks work at the same time.

// digestedStep holds the source's digests for the step that starts at from.
type digestedStep struct {
	from     cluster.Offset
	segments []store.SegmentDigest
}

// digestStep returns the digests of a marker's current step. A step that is repeated reads its files again.
func (r *Reclaimer) digestStep(ctx context.Context, st store.LogAuditor, m Marker) ([]store.SegmentDigest, error) {
	var ahead *digestedStep
	r.audits.update(m, func(p *auditProgress) { ahead, p.ahead = p.ahead, nil })
	if ahead != nil && ahead.from == m.AuditAt {
		return ahead.segments, nil
	}
	return st.DigestCopy(ctx, m.Partition, m.Identity, m.AuditAt, m.FrozenHWM)
}

// digestAhead digests the step that starts at from in the background, if there is one. The caller must call wait.
func (r *Reclaimer) digestAhead(
	ctx context.Context, st store.LogAuditor, m Marker, from cluster.Offset,
) (wait func(cancel bool)) {
	if from >= m.FrozenHWM {
		return func(bool) {}
	}
	return meanwhile(ctx, r.Runtime, func(ctx context.Context) {
		// After an error, digestStep tries again and reports it.
		if segments, err := st.DigestCopy(ctx, m.Partition, m.Identity, from, m.FrozenHWM); err == nil {
			r.audits.update(m, func(p *auditProgress) { p.ahead = &digestedStep{from, segments} })
		}
	})
}
