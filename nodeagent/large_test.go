package nodeagent

import (
	"context"
	"fmt"
	"net/http"
	"testing"
	"time"

	"connectrpc.com/connect/v2"
	"connectrpc.com/connect/v2/connecthttp"
	"go.uber.org/zap"

	"github.com/naradctl/naradctl-plane/fsm"
	"github.com/naradctl/naradctl-plane/internal/cluster"
	"github.com/naradctl/naradctl-plane/internal/rpc/failover"
	"github.com/naradctl/naradctl-plane/internal/rpc/wire"
	planev1 "github.com/naradctl/naradctl-plane/proto/naradplane/v1"
	"github.com/naradctl/naradctl-plane/proto/naradplane/v1/planev1connect"
	"github.com/naradctl/naradctl-plane/test/rig/need"
)

// A topic with the maximum number of partitions can be created, watched as a revision or a snapshot, and described.
func TestLargestTopicReachesAgents(t *testing.T) {
	need.Slow(t)
	c := startController(t)
	client := NewClient(ClientOptions{Controllers: []string{c.address}, CallTimeout: testPatience})
	t.Cleanup(client.Close)
	node := control{
		client: client, node: "n1", origin: func() (cluster.ClusterID, cluster.Revision) { return "", 0 },
		unconfirmed: func() bool { return false },
	}
	cfg := DefaultConfig()
	cfg.NodeID, cfg.Listen = "n1", "127.0.0.1:7000"
	if _, err := node.register(t.Context(), cfg, "store-n1", "", 0, 1); err != nil {
		t.Fatal(err)
	}
	beat := func() error {
		_, err := node.heartbeat(t.Context(), time.Second, &planev1.HeartbeatRequest{
			NodeId: "n1", Incarnation: 1, SizesComplete: true, DiskTotalBytes: 1 << 40, DiskFreeBytes: 1 << 40})
		return err
	}
	eventually(t, "heartbeat", beat)
	var before cluster.Revision
	c.machine.Read(func(r fsm.Reader) { before = r.Revision() })
	var made *planev1.CreateTopicResponse
	eventually(t, "create topic", func() (err error) {
		// Heartbeat first: a silent node receives no partitions. The request ID makes the retries idempotent.
		if err = beat(); err == nil {
			made, err = c.Topics.CreateTopic(t.Context(), &planev1.CreateTopicRequest{
				Name: "wide", Partitions: cluster.MaxPartitions, RequestId: "once",
			})
		}
		return err
	})

	for name, open := range map[string]openFunc{"routes": routesWatch, "node": nodeWatch("n1")} {
		for _, after := range []cluster.Revision{before, 0} {
			t.Run(fmt.Sprintf("%s after %d", name, after), func(t *testing.T) {
				ctx, cancel := context.WithTimeout(t.Context(), testPatience)
				defer cancel()
				v := NewView()
				v.Revision = after
				w := client.watch(open, nil, testPatience, zap.NewNop())
				w.Revision = uint64(after)
				err := w.Run(ctx, func(e failover.Event[cluster.Change]) bool {
					v.Fold(e.Reset, cluster.Revision(e.Revision), e.Changes)
					return len(v.Assignments) == 0
				})
				if n := len(v.Assignments); err != nil || n != cluster.MaxPartitions ||
					v.Topics[cluster.TopicID(made.GetTopic().GetTopicId())].Name != "wide" {
					t.Fatalf("%d assignments of %+v, %v", n, v.Topics, err)
				}
			})
		}
	}
	topics := planev1connect.NewTopicServiceClient(connect.NewClient(connecthttp.NewTransport(
		http.DefaultClient, "http://"+c.address, connecthttp.WithReadMaxBytes(wire.MaxMessageBytes))))
	t.Cleanup(http.DefaultClient.CloseIdleConnections)
	res, err := topics.DescribeTopic(t.Context(), &planev1.DescribeTopicRequest{Name: "wide"})
	if err != nil || len(res.GetAssignments()) != cluster.MaxPartitions {
		t.Fatalf("described %d partitions, %v", len(res.GetAssignments()), err)
	}
}
