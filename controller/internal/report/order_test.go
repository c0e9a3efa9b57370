package report

import (
	"fmt"
	"testing"
	"time"

	"github.com/naradctl/naradctl-plane/controller/internal/liveness"
	"github.com/naradctl/naradctl-plane/controller/internal/snapshot"
	"github.com/naradctl/naradctl-plane/internal/cluster"
	planev1 "github.com/naradctl/naradctl-plane/proto/naradplane/v1"
)

// BenchmarkPartitions sorts 100,000 partitions on 200 nodes.
func BenchmarkPartitions(b *testing.B) {
	c := &snapshot.Cluster{}
	c.Topics, c.Holdings = map[cluster.TopicID]cluster.Topic{}, map[cluster.NodeID]snapshot.Holding{}
	c.Live.Sessions, c.Live.Sizes = map[cluster.NodeID]liveness.Session{}, map[cluster.PartitionID]cluster.Bytes{}
	c.Live.LeaseTTL = time.Second
	for i := range 200 {
		id := cluster.NodeID(fmt.Sprintf("node-%03d", i))
		c.Nodes, c.Holdings[id] = append(c.Nodes, cluster.Node{ID: id}), snapshot.Holding{Owned: 500}
		report := &planev1.HeartbeatRequest{DiskTotalBytes: 1000, DiskFreeBytes: uint64(i)}
		c.Live.Sessions[id] = liveness.Session{SizesComplete: true, Report: report}
	}
	for i := range 100_000 {
		p := cluster.PartitionID{Topic: cluster.TopicID(1 + i/1000), Index: uint32(i % 1000)}
		c.Topics[p.Topic] = cluster.Topic{ID: p.Topic, Name: fmt.Sprint("t", p.Topic)}
		c.Assignments = append(c.Assignments, cluster.Assignment{Partition: p, Owner: c.Nodes[i%200].ID})
		c.Live.Sizes[p] = cluster.Bytes(i * 7919 % 100_003)
	}
	for order := range planev1.PartitionOrder(len(planev1.PartitionOrder_name)) {
		b.Run(order.String(), func(b *testing.B) {
			for b.Loop() {
				Partitions(c, &planev1.ListPartitionsRequest{Order: order}, Page{Limit: 50})
			}
		})
	}
}
