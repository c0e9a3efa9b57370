package api

import (
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"

	"github.com/naradctl/naradctl-plane/fsm"
	"github.com/naradctl/naradctl-plane/internal/cluster"
	planev1 "github.com/naradctl/naradctl-plane/proto/naradplane/v1"
)

func TestMembershipCallsThroughAFollower(t *testing.T) {
	l := newLab(t, 3, fsm.Options{}, nil)
	follower := l.cluster(2)
	list, err := follower.ListControllers(l.ctx, &planev1.ListControllersRequest{})
	members := list.GetControllers()
	if err != nil || len(members) != 3 || !members[0].GetLeader() || list.GetFailureTolerance() != 1 {
		t.Fatalf("list: %v, %v", list, err)
	}
	_, err = follower.RemoveController(l.ctx, &planev1.RemoveControllerRequest{Name: "ctl-3"})
	if e := l.refused(cluster.ReasonBlocked, err); !strings.Contains(e.Message, "min_voters=3") {
		t.Fatalf("remove: %q", e.Message)
	}
	absent := httptest.NewServer(http.NotFoundHandler())
	defer absent.Close()
	add := &planev1.AddControllerRequest{Name: "ctl-4", Address: absent.Listener.Addr().String(), StoreId: "s4"}
	added, err := follower.AddController(l.ctx, add)
	if err != nil {
		t.Fatal(err)
	}
	if added.GetController().GetRaftId() != 4 || len(added.GetControllers()) != 4 ||
		added.GetClusterId() != "cluster-1" {
		t.Fatalf("add: %v", added)
	}
	moved, err := follower.TransferLeadership(l.ctx, &planev1.TransferLeadershipRequest{To: "ctl-3"})
	if err != nil || moved.GetLeader() != "ctl-3" {
		t.Fatalf("transfer: %v, %v", moved, err)
	}
}
