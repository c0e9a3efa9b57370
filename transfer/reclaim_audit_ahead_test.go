package transfer_test

import (
	"context"
	"sync/atomic"
	"testing"

	"github.com/naradctl/naradctl-plane/internal/cluster"
	"github.com/naradctl/naradctl-plane/nodeagent/partitionlog"
	"github.com/naradctl/naradctl-plane/test/rig/eventually"
	"github.com/naradctl/naradctl-plane/transfer/store"
)

// shortSteps makes each segment a step of its own, and counts the steps that it digests.
type shortSteps struct {
	*partitionlog.Store
	digested atomic.Int32
}

func (s *shortSteps) DigestCopy(
	ctx context.Context, p cluster.PartitionID, id store.Identity, from, to cluster.Offset,
) ([]store.SegmentDigest, error) {
	s.digested.Add(1)
	segments, err := s.Store.DigestCopy(ctx, p, id, from, to)
	return segments[:min(1, len(segments))], err
}

func TestAuditDigestsEachStepOnce(t *testing.T) {
	c := newAuditCase(t)
	steps := &shortSteps{Store: c.a.store}
	c.a.reclaim.Store = steps
	c.move = c.p.setTarget(c.id, "b")
	c.ends(cluster.AuditPassed, "")
	if n := steps.digested.Load(); n != 4 {
		t.Errorf("%d steps were digested for 4 segments", n)
	}
}

// A step that fails has digested the next one, which must not take its place.
func TestI9RepeatedAuditStepSkipsNoSegment(t *testing.T) {
	for index := range 4 {
		c := newAuditCase(t)
		steps := &shortSteps{Store: c.a.store}
		c.a.reclaim.Store = steps
		c.flip()
		file := damageSegment(c.b, "store/partitions", index, flipOneBit)
		eventually.Holds(t, "the first step is repeated", func() bool { return steps.digested.Load() > 2 })
		c.resume()
		c.ends(cluster.AuditRepaired, file)
	}
}
