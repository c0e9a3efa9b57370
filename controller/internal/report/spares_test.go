package report

import (
	"strings"
	"testing"

	"github.com/naradctl/naradctl-plane/controller/internal/drain"
	"github.com/naradctl/naradctl-plane/controller/internal/liveness"
	"github.com/naradctl/naradctl-plane/controller/internal/snapshot"
	"github.com/naradctl/naradctl-plane/internal/cluster"
	planev1 "github.com/naradctl/naradctl-plane/proto/naradplane/v1"
)

func TestADrainNamesTheStagedCopyThatItWaitsFor(t *testing.T) {
	for kept, want := range map[bool]string{false: "copy of db/0 in /staged", true: "cluster partition copies"} {
		c := &snapshot.Cluster{}
		c.Topics = map[cluster.TopicID]cluster.Topic{7: {ID: 7, Name: "db", Store: "redis"}}
		c.Live.Sessions = map[cluster.NodeID]liveness.Session{"a": {Report: &planev1.HeartbeatRequest{
			Quarantined: 1,
			RescuedCopies: []*planev1.SetAsideCopy{
				{Partition: &planev1.Partition{TopicId: 7}, Directory: "/staged", Kept: kept},
			},
		}}}
		got := nodeBlockerText(c, drain.Blocker{Reason: drain.Quarantine, Node: "a", Count: 1})
		if !strings.Contains(got, want) {
			t.Errorf("the blocker is %q, want %q", got, want)
		}
	}
}

func TestAReplacementNeedsNoEndOfTheMaintenance(t *testing.T) {
	c := &snapshot.Cluster{}
	c.Topics = map[cluster.TopicID]cluster.Topic{7: {ID: 7, Name: "db", Store: "redis"}}
	damaged := &planev1.HealthProblem{Partition: &planev1.Partition{TopicId: 7}, Cause: "damaged"}
	for _, maintenance := range []bool{false, true} {
		o := partitionOutage(c, cluster.Node{ID: "a", Maintenance: maintenance}, damaged)
		if !o.replaces || strings.Contains(o.text, "maintenance stop a") {
			t.Errorf("maintenance %t: %s", maintenance, o.text)
		}
	}
}
