package liveness

import (
	"testing"

	"github.com/naradctl/naradctl-plane/internal/cluster"
	"github.com/naradctl/naradctl-plane/internal/health"
	planev1 "github.com/naradctl/naradctl-plane/proto/naradplane/v1"
)

func TestI9CopyThatIsNotServedMayBeDamaged(t *testing.T) {
	listed, other := cluster.PartitionID{Topic: 7}, cluster.PartitionID{Topic: 7, Index: 1}
	for _, c := range []struct {
		cause                 health.Cause
		count                 uint32
		wantListed, wantOther bool
	}{
		{health.Damaged, 1, true, false},
		{health.IOError, 1, true, false},
		{health.OpenFailed, 1, true, false},
		{health.ServiceDown, 1, true, false},
		{health.Opening, 500, true, false},
		{health.Frozen, 1, false, false},
		{health.Damaged, 500, true, true},
		{health.OpenFailed, 500, true, true},
	} {
		s := Session{Report: &planev1.HeartbeatRequest{Health: &planev1.HealthReport{
			Problems:  []*planev1.HealthProblem{{Partition: &planev1.Partition{TopicId: 7}, Cause: string(c.cause)}},
			Unhealthy: map[string]uint32{string(c.cause): c.count},
		}}}
		if s.Damaged(listed) != c.wantListed || s.Damaged(other) != c.wantOther {
			t.Errorf("%d × %s: the listed partition is damaged: %t; another: %t", c.count, c.cause,
				s.Damaged(listed), s.Damaged(other))
		}
	}
}
