package report

import (
	"strings"
	"testing"

	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/naradctl/naradctl-plane/controller/internal/liveness"
	"github.com/naradctl/naradctl-plane/controller/internal/snapshot"
	"github.com/naradctl/naradctl-plane/internal/cluster"
	"github.com/naradctl/naradctl-plane/internal/copies"
	planev1 "github.com/naradctl/naradctl-plane/proto/naradplane/v1"
)

// checkReport runs checkCopies on a heartbeat of node a.
func (s status) checkReport(r *planev1.HeartbeatRequest) {
	r.NodeId = "a"
	s.Live.Sessions = map[cluster.NodeID]liveness.Session{"a": {Report: r}}
	s.checkCopies(cluster.Node{ID: "a"})
}

func TestStatusIsDegradedByEveryCopyThatNeedsAttention(t *testing.T) {
	p := cluster.PartitionID{Topic: 7}
	for _, kind := range copies.Kinds {
		for _, topic := range []cluster.Topic{{Name: "t"}, {Name: "t", Follows: true}, {Name: "t", Store: "redis"}} {
			for _, intact := range []bool{true, false} {
				s := newStatus(StatusInput{
					Cluster:    &snapshot.Cluster{},
					CopyOwners: map[cluster.PartitionID]CopyOwner{p: {Topic: topic, Node: "b", Intact: intact}},
				})
				k := &planev1.SetAsideCopy{Partition: &planev1.Partition{TopicId: 7}, NodeId: "a", Kind: string(kind)}
				s.checkReport(&planev1.HeartbeatRequest{Copies: &planev1.CopyReport{Named: []*planev1.SetAsideCopy{k}}})
				out := s.conclude()
				if kind.NeedsAttention() != (out.GetVerdict() == degraded && out.GetNextCommand() != "") {
					t.Errorf("%s of %+v: %v", kind, topic, out)
				}
				if text := strings.Join(out.GetReasons(), ""); !intact && strings.Contains(text, "partition discard") {
					t.Errorf("%s: the advice is to discard what may be the best copy: %s", kind, text)
				}
			}
		}
	}
}

func TestStatusDoesNotAdviseDiscardingAServiceThatLostItsName(t *testing.T) {
	state := snapshot.State{Topics: map[cluster.TopicID]cluster.Topic{12: {ID: 12, Name: "db"}}}
	for what, tc := range map[string]struct {
		topic    string
		identity uint64
		since    *timestamppb.Timestamp
		want     string
	}{
		"an active copy":     {"db", 22, nil, "topic describe db"},
		"a quarantined copy": {"db", 22, timestamppb.Now(), "discard db/0"},
		"a queue":            {"db", 1, nil, "discard db/0"},
		"an unused name":     {"other", 22, nil, "discard other/0"},
	} {
		s := newStatus(StatusInput{Cluster: &snapshot.Cluster{State: state}})
		c := &planev1.SetAsideCopy{
			Partition: &planev1.Partition{TopicId: 22, Topic: tc.topic}, Identity: tc.identity, Since: tc.since,
		}
		s.checkReport(&planev1.HeartbeatRequest{Orphans: []*planev1.OrphanedData{{Copy: c}}})
		if next := s.out.GetFindings()[0].GetNextCommand(); !strings.Contains(next, tc.want) {
			t.Errorf("%s: the next command is %q, want %q", what, next, tc.want)
		}
	}
}

func TestRescuedCopyOfAReleasedTopicIsNotCalledOutdated(t *testing.T) {
	at := func(identity uint64) *planev1.SetAsideCopy {
		return &planev1.SetAsideCopy{Partition: &planev1.Partition{TopicId: 7, Topic: "db"}, Identity: identity}
	}
	for identity, want := range map[uint64]string{9: "may have writes", 15: "is outdated"} {
		s := newStatus(StatusInput{Cluster: &snapshot.Cluster{}})
		s.checkReport(&planev1.HeartbeatRequest{
			Orphans:       []*planev1.OrphanedData{{Copy: at(identity), Released: true}},
			RescuedCopies: []*planev1.SetAsideCopy{at(9)},
		})
		if text := s.out.GetFindings()[0].GetText(); !strings.Contains(text, want) {
			t.Errorf("copy %d: the note is %q, want %q", identity, text, want)
		}
	}
}

func TestDeadNodeThatOwnsNothingMayKeepTheOnlyCopy(t *testing.T) {
	keeping := func(kind string) *planev1.HeartbeatRequest {
		k := &planev1.SetAsideCopy{Partition: &planev1.Partition{Topic: "db"}, Kind: kind, Directory: "/old"}
		return &planev1.HeartbeatRequest{Copies: &planev1.CopyReport{Named: []*planev1.SetAsideCopy{k}}}
	}
	n := cluster.Node{ID: "a", Address: "a:7500", Status: cluster.NodeDead}
	for want, last := range map[string]*planev1.HeartbeatRequest{
		"nowhere else, such as db/0 in /old":             keeping("diverged"),
		"owns nothing: restart":                          keeping("released"),
		"owns nothing, but its disk may have old copies": nil,
	} {
		c := &snapshot.Cluster{}
		c.Live.Sessions = map[cluster.NodeID]liveness.Session{n.ID: {Report: last}}
		if o := deadOutage(c, n); !strings.Contains(o.text, want) || o.next != restartAgent(n) {
			t.Errorf("the outage is %q, next %q; want %q and a restart", o.text, o.next, want)
		}
	}
}

func TestDeadForwarderNamesItsAddresses(t *testing.T) {
	n := cluster.Node{ID: "a", Address: "a:7500", Status: cluster.NodeDead}
	last := &planev1.HeartbeatRequest{KeptAddresses: []*planev1.KeptAddress{
		{Partition: &planev1.Partition{Topic: "cache"}, Addresses: []string{":6379"}, Forwarding: true},
	}}
	c := &snapshot.Cluster{}
	c.Live.Sessions = map[cluster.NodeID]liveness.Session{n.ID: {Report: last}}
	if text := keptAddresses(c, n); !strings.Contains(text, "cache/0 at *:6379") {
		t.Errorf("got %q", text)
	}
	c.Live.Sessions, n.Stores = nil, []cluster.NodeStore{{Name: "redis"}}
	if text := keptAddresses(c, n); !strings.Contains(text, "old address") {
		t.Errorf("after an election: %q", text)
	}
}

func TestTheWayBackToACopyBeginsWithEndingItsNodesDrain(t *testing.T) {
	for first, holder := range map[string]cluster.Node{
		"stop the owner's agent":  {ID: "a"},
		"cancel the decommission": {ID: "a", Draining: true},
		"end the maintenance":     {ID: "a", Draining: true, Evacuating: true},
	} {
		if got := returnAdvice("db/0", holder, "b", "/old"); !strings.Contains(got, "later writes, "+first) {
			t.Errorf("got %q, want %q as the first step", got, first)
		}
	}
}
