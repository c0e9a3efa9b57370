package leader

import (
	"errors"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/naradctl/naradctl-plane/consensus"
	"github.com/naradctl/naradctl-plane/internal/cluster"
	planev1 "github.com/naradctl/naradctl-plane/proto/naradplane/v1"
)

func TestFirstLeaderRecordsTheMembers(t *testing.T) {
	inLab(t, 3, func(l *lab) {
		got := l.state().Controllers
		if len(got) != 3 || got[0].Name != "ctl-1" || got[2].RaftID != 3 || got[1].Learner {
			t.Fatalf("recorded %+v", got)
		}
		list, err := l.leader().Membership.ListControllers(l.ctx, &planev1.ListControllersRequest{})
		if err != nil || len(list.Controllers) != 3 || !list.Controllers[0].Leader || list.FailureTolerance != 1 {
			t.Fatalf("listed %v %v", list, err)
		}
		before := l.state().Revision
		l.g.Lead(2)
		l.pass(20 * time.Second)
		if l.state().Revision != before {
			t.Fatal("recorded again")
		}
	})
}

func TestNewControllerIsALearnerUntilCaughtUp(t *testing.T) {
	inLab(t, 3, func(l *lab) {
		added, err := l.leader().Membership.AddController(l.ctx, &planev1.AddControllerRequest{
			Name: "ctl-4", Address: "10.0.0.4:7000", StoreId: "store-4",
		})
		if err != nil || added.Controller.RaftId != 4 || !added.Controller.Learner || len(added.Controllers) != 4 ||
			added.ClusterId == "" {
			t.Fatalf("add: %+v %v", added, err)
		}
		// A retry gets the same ID. Another data directory with the same name is refused.
		again, err := l.leader().Membership.AddController(l.ctx, &planev1.AddControllerRequest{
			Name: "ctl-4", Address: "10.0.0.4:7000", StoreId: "store-4",
		})
		if err != nil || !proto.Equal(again.Controller, added.Controller) {
			t.Fatalf("again: %+v %v", again, err)
		}
		_, err = l.leader().Membership.AddController(l.ctx, &planev1.AddControllerRequest{
			Name: "ctl-4", Address: "10.0.0.4:7000", StoreId: "store-other",
		})
		l.wants(cluster.ReasonForeignStore, err)
		l.pass(20 * time.Second)
		if m, ok := memberByName(l.g.Member(1).Status(), "ctl-4"); !ok || m.Role != consensus.Learner {
			t.Fatalf("before it caught up: %+v", m)
		}
		l.refused(cluster.ReasonBlocked)(l.leader().Membership.TransferLeadership(l.ctx,
			&planev1.TransferLeadershipRequest{To: "ctl-4"}))
		l.g.CatchUp(4)
		l.pass(2 * time.Second)
		if m, _ := memberByName(l.g.Member(1).Status(), "ctl-4"); m.Role != consensus.Voter {
			t.Fatal("not promoted once caught up")
		}
		if k, _ := recordByID(l.state().Controllers, 4); k.Learner {
			t.Fatal("its record still says learner")
		}
	})
}

// A new leader finishes membership changes that were interrupted between the record and the consensus configuration.
func TestHalfDoneMembershipIsFinished(t *testing.T) {
	inLab(t, 3, func(l *lab) {
		// ctl-4 has a record but is not in the configuration.
		l.g.OK(l.leader().Membership.putRecord(l.ctx, cluster.Controller{
			Name: "ctl-4", Address: "10.0.0.4:7000", StoreID: "store-4", Learner: true,
		}, ""))
		// ctl-3 has left the configuration but still has a record.
		must(t, l.g.Member(1).Remove(l.ctx, 3))
		l.g.Lead(2)
		synctest.Wait()
		l.pass(time.Second)
		st := l.g.Member(2).Status()
		if _, ok := memberByID(st, 4); !ok {
			t.Error("the recorded learner was not added")
		}
		if _, ok := recordByID(l.state().Controllers, 3); ok {
			t.Error("the removed voter is still recorded")
		}
	})
}

func TestRemovingTheLeaderTransfersFirst(t *testing.T) {
	inLab(t, 4, func(l *lab) {
		_, err := l.leader().Membership.RemoveController(l.ctx, &planev1.RemoveControllerRequest{Name: "ctl-1"})
		if e := l.wants(cluster.ReasonNoLeader, err); e.RetryAfter <= 0 {
			t.Fatal("no retry_after: the caller should ask the new leader")
		}
		if l.g.Member(1).Status().IsLeader() {
			t.Fatal("still leads")
		}
		if _, err := l.leader().Membership.RemoveController(l.ctx,
			&planev1.RemoveControllerRequest{Name: "ctl-1"}); err != nil {
			t.Fatalf("at the new leader: %v", err)
		}
		if _, ok := memberByName(l.leader().backend.Status(), "ctl-1"); ok {
			t.Fatal("still a member")
		}
		e := l.refused(cluster.ReasonBlocked)(l.leader().Membership.RemoveController(l.ctx,
			&planev1.RemoveControllerRequest{Name: "ctl-2"}))
		if e.Message != "min_voters=3, voters=3, removing ctl-2 leaves 2 (override: --force)" {
			t.Fatalf("refusal %q", e.Message)
		}
		l.refused(cluster.ReasonNotFound)(l.leader().Membership.RemoveController(l.ctx,
			&planev1.RemoveControllerRequest{Name: "ctl-9"}))
	})
}

func TestRemoveLearner(t *testing.T) {
	inLab(t, 3, func(l *lab) {
		l.g.OK(l.leader().Membership.AddController(l.ctx, &planev1.AddControllerRequest{
			Name: "ctl-4", Address: "10.0.0.4:7000", StoreId: "store-4",
		}))
		l.g.OK(l.leader().Membership.RemoveController(l.ctx, &planev1.RemoveControllerRequest{Name: "ctl-4"}))
		l.pass(10 * time.Second)
		if _, ok := memberByID(l.g.Member(1).Status(), 4); ok {
			t.Fatal("the learner came back")
		}
	})
}

func TestTransferLeadership(t *testing.T) {
	inLab(t, 3, func(l *lab) {
		to, err := l.leader().Membership.TransferLeadership(l.ctx, &planev1.TransferLeadershipRequest{To: "ctl-3"})
		if err != nil || to.Leader != "ctl-3" || !l.g.Member(3).Status().IsLeader() {
			t.Fatalf("transferred to %s: %v", to, err)
		}
		l.refused(cluster.ReasonNotFound)(l.leader().Membership.TransferLeadership(l.ctx,
			&planev1.TransferLeadershipRequest{To: "ctl-9"}))
		l.refused(cluster.ReasonNoLeader)(l.ctls[0].Membership.TransferLeadership(l.ctx,
			&planev1.TransferLeadershipRequest{}))
	})
}

// The failure tolerance takes unreachable voters into account.
func TestFailureToleranceCountsUnreachableVoters(t *testing.T) {
	for _, tc := range []struct{ voters, away, want int }{{1, 0, 0}, {3, 0, 1}, {3, 1, 0}, {5, 0, 2}, {5, 1, 1},
		{5, 3, 0}, {4, 0, 1}} {
		var members []consensus.MemberStatus
		for i := range tc.voters {
			members = append(members, consensus.MemberStatus{
				Member: consensus.Member{ID: consensus.ID(i + 1), Role: consensus.Voter}, Active: i >= tc.away,
			})
		}
		if got := failureTolerance(consensus.Status{Members: members, Self: consensus.ID(tc.voters)}); got != tc.want {
			t.Errorf("%d of %d away: %d more may fail, want %d", tc.away, tc.voters, got, tc.want)
		}
	}
}

// A transfer to a hung voter times out with a retryable error that names it. Without a named target, another voter
// takes over.
func TestTransferToAHungVoter(t *testing.T) {
	inLab(t, 3, func(l *lab) {
		l.g.SetActive(2, false)
		_, err := l.leader().Membership.TransferLeadership(l.ctx, &planev1.TransferLeadershipRequest{To: "ctl-2"})
		if !errors.Is(err, ErrTransferTimeout) ||
			!strings.Contains(err.Error(), "ctl-2 did not answer in time; ctl-1 is still the leader") {
			t.Errorf("got %v", err)
		}
		if to, err := l.leader().Membership.TransferLeadership(l.ctx,
			&planev1.TransferLeadershipRequest{}); err != nil ||
			to.Leader != "ctl-3" {
			t.Errorf("without a name: %s, %v", to, err)
		}
	})
}
