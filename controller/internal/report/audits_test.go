package report

import (
	"strings"
	"testing"

	"github.com/naradctl/naradctl-plane/controller/internal/liveness"
	"github.com/naradctl/naradctl-plane/controller/internal/snapshot"
	"github.com/naradctl/naradctl-plane/internal/cluster"
	"github.com/naradctl/naradctl-plane/internal/cmdline"
	planev1 "github.com/naradctl/naradctl-plane/proto/naradplane/v1"
)

func TestI9StatusOffersNoDiscardOfWhatMayBeTheLastCopy(t *testing.T) {
	for name, tc := range map[string]struct{ failed, faulty, discard bool }{
		"stalled":                     {false, false, false},
		"failed":                      {true, false, true},
		"failed, with a faulty owner": {true, true, false},
	} {
		c := &snapshot.Cluster{}
		c.Nodes = []cluster.Node{{ID: "a"}}
		c.Topics = map[cluster.TopicID]cluster.Topic{7: {ID: 7, Name: "db", Store: "redis"}}
		audits := &planev1.AuditReport{
			Problems: []*planev1.AuditProblem{{Partition: &planev1.Partition{TopicId: 7}, Failed: tc.failed}},
		}
		if tc.failed {
			audits.Failed = 1
		}
		c.Live.Sessions = map[cluster.NodeID]liveness.Session{"a": {
			Report: &planev1.HeartbeatRequest{NodeId: "a", Audits: audits},
		}}
		s := newStatus(StatusInput{Cluster: c})
		s.CopyOwners = map[cluster.PartitionID]CopyOwner{
			{Topic: 7}: {Topic: c.Topics[7], Node: "b", Intact: !tc.faulty},
		}
		s.checkAudits()
		s.checkCopies(c.Nodes[0])
		text := s.out.GetFindings()[0].GetText()
		if strings.Contains(text, "discard") != tc.discard || !strings.Contains(text, "store replace db/0 --node a") {
			t.Errorf("%s: %s", name, text)
		}
	}
}

func TestUnconfirmedFreezeNeedsNoRestart(t *testing.T) {
	c := &snapshot.Cluster{}
	c.Assignments = []cluster.Assignment{{Partition: cluster.PartitionID{Topic: 7}, Owner: "a", Unconfirmed: true}}
	frozen := &planev1.HealthProblem{Partition: &planev1.Partition{TopicId: 7}, Cause: "frozen"}
	o := partitionOutage(c, cluster.Node{ID: "a"}, frozen)
	if o.next != cmdline.None || strings.Contains(o.text, "restart") {
		t.Errorf("%s; next: %s", o.text, o.next)
	}
}
