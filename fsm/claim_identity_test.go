package fsm

import (
	"testing"

	"github.com/naradctl/naradctl-plane/internal/cluster"
	storagev1 "github.com/naradctl/naradctl-plane/proto/naradplane/storage/v1"
)

func TestClaimOfAnotherTopicWithTheSameIDIsRefused(t *testing.T) {
	file, _ := backedUp(t)
	s := imported(t, file)
	s.takes(&storagev1.RaiseLevel{Level: 3, Controllers: []string{"ctl-1"}})
	s.runAll("register id=a store=sa inc=9", "register id=b store=sb inc=9")
	claim := func(node, name string, created int64) *storagev1.ClaimPartitions {
		topic := &storagev1.TopicRecord{TopicId: 900, Name: name, Partitions: 1, CreatedAt: created}
		return &storagev1.ClaimPartitions{
			NodeId: node, Incarnation: 9, Last: true, Topics: []*storagev1.TopicRecord{topic},
		}
	}
	s.takes(claim("a", "payroll", 1))
	if r := do(t, s.m, Command(claim("b", "scratch", 2))); r.Err == nil || r.Err.Reason != cluster.ReasonForeignStore {
		t.Errorf("a different topic with the same id: %+v", r)
	}
	s.takes(claim("b", "payroll", 1))
}
