package api

import (
	"context"
	"net/http"
	"sync/atomic"
	"testing"
	"time"

	"connectrpc.com/connect/v2"

	"github.com/naradctl/naradctl-plane/fsm"
	"github.com/naradctl/naradctl-plane/internal/cluster"
	"github.com/naradctl/naradctl-plane/internal/rpc/dial"
	"github.com/naradctl/naradctl-plane/internal/rpc/failover"
	"github.com/naradctl/naradctl-plane/internal/rpc/wire"
	planev1 "github.com/naradctl/naradctl-plane/proto/naradplane/v1"
	"github.com/naradctl/naradctl-plane/proto/naradplane/v1/planev1connect"
)

func TestOnlyTheLeaderServesMoveStepsOverFrames(t *testing.T) {
	var framed atomic.Int64
	var forbidden atomic.Bool
	l := newLab(t, 2, fsm.Options{}, func(d *Deps) {
		d.Admit = func(r *http.Request) (context.Context, error) {
			framed.Add(1)
			if forbidden.Load() {
				return nil, wire.ErrorToConnect(cluster.Errorf(cluster.ReasonForbidden, "not an agent"))
			}
			return r.Context(), nil
		}
	})
	l.join(1, "a")
	topic := l.topic(1, "t", 1).GetTopicId()
	conns := failover.NewConns(dial.HTTP1(nil, time.Minute, 1), false)
	conns.Frames = maxMessageBytes
	defer conns.CloseIdle()
	leader, follower := connect.NewClient(conns.At(l.addr[0])), connect.NewClient(conns.At(l.addr[1]))
	report := func(to *connect.Client) error {
		req := &planev1.ReportOpenedRequest{TopicId: topic, NodeId: "a", Epoch: 1}
		_, err := planev1connect.NewNodeServiceClient(to).ReportOpened(l.ctx, req)
		return err
	}
	check := func(what string, err error, want int64) {
		t.Helper()
		if got := framed.Swap(0); err != nil || got != want {
			t.Errorf("%s: %d calls over frames, want %d: %v", what, got, want, err)
		}
	}
	check("a step at the leader", report(leader), 1)
	check("a step at a follower", report(follower), 0)
	_, err := planev1connect.NewTopicServiceClient(leader).ListTopics(l.ctx, &planev1.ListTopicsRequest{})
	check("another call at the leader", err, 0)
	forbidden.Store(true)
	l.refused(cluster.ReasonForbidden, report(leader))
}
