package leader

import (
	"context"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/naradctl/naradctl-plane/fsm"
	"github.com/naradctl/naradctl-plane/internal/cluster"
	"github.com/naradctl/naradctl-plane/internal/feature"
	planev1 "github.com/naradctl/naradctl-plane/proto/naradplane/v1"
)

func (l *lab) grow(req *topicUpdate, count uint32) *planev1.UpdateTopicResponse {
	l.t.Helper()
	req.Partitions = &count
	res, err := l.leader().Topics.UpdateTopic(l.ctx, req)
	must(l.t, err)
	l.compare()
	return res
}

// ownersOf returns the owner of each partition of a topic.
func (l *lab) ownersOf(name string) (owners []string) {
	l.t.Helper()
	res, err := l.leader().Topics.DescribeTopic(l.ctx, &planev1.DescribeTopicRequest{Name: name})
	must(l.t, err)
	for _, a := range res.GetAssignments() {
		owners = append(owners, a.GetOwner())
	}
	return owners
}

func TestGrowthSpreadsTheTopicAndSeparatesItsFollowers(t *testing.T) {
	inLab(t, 1, func(l *lab) {
		c := l.leader()
		l.settings(func(s *cluster.Settings) { s.RebalancePaused = true })
		l.join("a", "b")
		l.topic("t", 2)
		l.join("c", "d")
		for id := range l.agents {
			l.agent(id, func(a *agent) { a.report.Level = uint32(feature.NewestAgent) })
		}
		l.beat()
		l.accepted(c.Topics.CreateTopic(l.ctx, &planev1.CreateTopicRequest{
			Name: "copy", Partitions: 2, Parent: "t", Follow: true,
		}))
		l.accepted(c.Moves.PinPartition(l.ctx, &planev1.PinPartitionRequest{Topic: "t", Pinned: new(true)}))

		before := c.revision()
		preview := l.grow(&topicUpdate{Name: "t", DryRun: true}, 8)
		if c.revision() != before || len(preview.GetAdded()) != 2 || preview.GetTopic().GetPartitions() != 8 {
			t.Fatalf("the dry run changed the state, or previews the wrong topics: %v", preview)
		}
		l.grow(&topicUpdate{Name: "t"}, 8)
		parent, follower := l.ownersOf("t"), l.ownersOf("copy")
		if !slices.Equal(parent[2:], preview.GetAdded()[0].GetOwners()) {
			t.Errorf("the owners are %v, and the dry run showed %v", parent, preview.GetAdded())
		}
		if got := strings.Join(slices.Sorted(slices.Values(parent)), ""); got != "aabbccdd" {
			t.Errorf("the topic is not spread: %v", parent)
		}
		for i := range parent {
			if parent[i] == follower[i] {
				t.Errorf("partition %d shares a node with its follower: %v and %v", i, parent, follower)
			}
		}
		for _, a := range l.state().Assignments {
			if a.Pinned && a.Partition.Index != 0 {
				t.Errorf("%s is pinned", a.Partition)
			}
		}
	})
}

func TestGrowthObeysTheConstraintsOfTheSameUpdate(t *testing.T) {
	inLab(t, 1, func(l *lab) {
		c := l.leader()
		l.settings(func(s *cluster.Settings) { s.RebalancePaused = true }) // the new rule would start moves
		l.join("a", "b", "c")
		l.has("a", "7")
		l.has("b", "7")
		l.accepted(c.Nodes.LabelNode(l.ctx, &planev1.LabelNodeRequest{Id: "b", Set: map[string]string{"disk": "ssd"}}))
		l.accepted(c.Topics.CreateTopic(l.ctx, &planev1.CreateTopicRequest{Name: "db", Partitions: 1, Store: "redis"}))
		l.grow(&topicUpdate{Name: "db"}, 4)
		l.grow(&topicUpdate{Name: "db", Require: new("disk=ssd")}, 6)
		if owners := l.ownersOf("db"); slices.Contains(owners, "c") || owners[4]+owners[5] != "bb" {
			t.Errorf("the owners are %v; c lacks the store, and only b has the label", owners)
		}
		synctest.Wait() // for the moves that the constraint causes
		before := c.revision()
		e := l.refused(cluster.ReasonBlocked)(c.Topics.UpdateTopic(l.ctx, &topicUpdate{
			Name: "db", Require: new("disk=tape"), Partitions: new(uint32(7)),
		}))
		if !strings.Contains(e.Message, "cannot add partitions to db") || c.revision() != before {
			t.Errorf("got %v at revision %d, want no change from %d", e, c.revision(), before)
		}
	})
}

func TestGrowthIsIdempotent(t *testing.T) {
	inLab(t, 3, func(l *lab) {
		l.join("a", "b")
		l.topic("t", 2)
		first := l.grow(&topicUpdate{Name: "t", RequestId: "first"}, 3)
		if again := l.grow(&topicUpdate{Name: "t"}, 3); len(again.GetAdded()) > 0 {
			t.Errorf("the same count added %v", again.GetAdded())
		}
		res := l.grow(&topicUpdate{Name: "t", Retention: durationpb.New(time.Hour)}, 5)
		if got := res.GetRetention().GetUnknownPartitions(); got != 3 {
			t.Errorf("%d partitions were not previewed, want the 3 that existed", got)
		}
		l.g.Lead(2)
		l.pass(time.Second)
		if retry := l.grow(&topicUpdate{Name: "t", RequestId: "first"}, 3); retry.GetRevision() != first.GetRevision() {
			t.Errorf("the retry reports revision %d, want %d", retry.GetRevision(), first.GetRevision())
		}
		for _, count := range []uint32{0, 3, cluster.MaxPartitions + 1} {
			l.refused(cluster.ReasonInvalid)(l.leader().Topics.UpdateTopic(l.ctx,
				&topicUpdate{Name: "t", Partitions: &count}))
		}
		e := l.refused(cluster.ReasonAlreadyExists)(l.leader().Topics.CreateTopic(l.ctx,
			&planev1.CreateTopicRequest{Name: "t", Partitions: 6, Retention: durationpb.New(time.Hour)}))
		if len(l.ownersOf("t")) != 5 || !strings.HasSuffix(e.Message, "topic update t --partitions 6)") {
			t.Errorf("the owners are %v; creating it again: %v", l.ownersOf("t"), e)
		}
	})
}

func TestGrowthWaitsForAllControllersToBeUpgraded(t *testing.T) {
	old := func(context.Context, string) (*planev1.GetControllerStateResponse, error) {
		return &planev1.GetControllerStateResponse{Level: 3}, nil
	}
	inLabWith(t, 3, func(c *Config) { c.Ask = old }, func(l *lab) {
		l.join("a")
		l.topic("t", 1)
		l.grow(&topicUpdate{Name: "t"}, 1)
		l.refused(cluster.ReasonBlocked)(l.leader().Topics.UpdateTopic(l.ctx,
			&topicUpdate{Name: "t", Partitions: new(uint32(2))}))
		if level := l.leader().Level(); level == fsm.NewestLevel || len(l.ownersOf("t")) != 1 {
			t.Errorf("level %d, owners %v", level, l.ownersOf("t"))
		}
	})
}
