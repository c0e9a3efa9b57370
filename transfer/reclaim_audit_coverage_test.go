package transfer_test

import (
	"context"
	"slices"
	"sync/atomic"
	"testing"
	"time"

	"github.com/naradctl/naradctl-plane/internal/cluster"
	"github.com/naradctl/naradctl-plane/nodeagent/partitionlog"
	"github.com/naradctl/naradctl-plane/test/rig/must"
	"github.com/naradctl/naradctl-plane/transfer/store"
)

// omittingStore leaves segments out of an audit, by their first offset.
type omittingStore struct {
	*partitionlog.Store
	omit func(base cluster.Offset) bool
}

func (s omittingStore) DigestCopy(
	ctx context.Context, p cluster.PartitionID, id store.Identity, from, to cluster.Offset,
) ([]store.SegmentDigest, error) {
	segments, err := s.Store.DigestCopy(ctx, p, id, from, to)
	return slices.DeleteFunc(segments, func(d store.SegmentDigest) bool { return s.omit(d.Records.From) }), err
}

func TestI9AuditFailsIfItOmitsASegment(t *testing.T) {
	for name, bases := range map[string][]cluster.Offset{
		"first": {0}, "middle": {20}, "last": {30}, "all": {0, 10, 20, 30},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			c := newAuditCase(t)
			omit := func(base cluster.Offset) bool { return slices.Contains(bases, base) }
			c.a.reclaim.Store = &omittingStore{c.a.store, omit}
			c.move = c.p.setTarget(c.id, "b")
			c.ends(cluster.AuditFailed, "did not compare record "+itoa(uint64(bases[0])))
		})
	}
}

func TestAuditRepeatsAnIncompleteStep(t *testing.T) {
	c := newAuditCase(t)
	var omitted atomic.Bool
	c.a.reclaim.Store = &omittingStore{c.a.store, func(cluster.Offset) bool { return !omitted.Swap(true) }}
	c.move = c.p.setTarget(c.id, "b")
	c.ends(cluster.AuditPassed, "")
}

func TestAuditPassesIfRecordsExpiredBeforeTheMove(t *testing.T) {
	for _, later := range []int{0, 5} {
		c := newAuditCase(t)
		l, err := c.a.store.Log(c.id)
		must.OK(t, err)
		l.SetRetention(time.Hour)
		must.OK(t, c.a.store.EnforceRetention())
		if l.SetRetention(0); l.LogStart() != 40 {
			t.Fatalf("the log starts at %d", l.LogStart())
		}
		fill(t, c.a, c.id, "later", later, 10)
		c.move = c.p.setTarget(c.id, "b")
		c.ends(cluster.AuditPassed, "")
	}
}
