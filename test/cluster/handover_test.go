package cluster_test

import (
	"testing"
	"time"

	"google.golang.org/protobuf/types/known/durationpb"

	nodev1 "github.com/naradctl/naradctl-plane/proto/naradnode/v1"
	"github.com/naradctl/naradctl-plane/test/rig/harness"
)

// On a loaded machine a hand-over may miss its deadline, so the test moves until one has not.
func TestReceiptsStayValidAfterAMove(t *testing.T) {
	t.Parallel()
	e := start(t, 1, 2, patient...)
	topic := e.topic("orders", 1)
	e.fill("orders", 1<<20)
	data := e.cluster.Data(e.cluster.Agents[0].Address)
	e.until("the new owner accepts the source's receipt", func() error {
		held, err := data.Consume(e.ctx, &nodev1.ConsumeRequest{
			Topic: "orders", Group: "g", MaxRecords: 1, VisibilityTimeout: durationpb.New(time.Hour),
		})
		if err != nil || len(held.GetRecords()) == 0 {
			return harness.Check(false, "nothing was consumed: %v", err)
		}
		assignments, err := e.cluster.API.Assignments(e.ctx, "orders")
		e.must(err)
		to := e.cluster.Agents[0].Name
		if assignments[0].GetOwner() == to {
			to = e.cluster.Agents[1].Name
		}
		e.move("orders", 0, to)
		e.reclaimed(topic, 0) // so that the source cannot be the one that accepts it
		receipts := []string{held.GetRecords()[0].GetReceipt()}
		ack, err := data.Ack(e.ctx, &nodev1.AckRequest{Topic: "orders", Receipts: receipts})
		return harness.Check(ack.GetAcked() == 1, "%v, %v", ack, err)
	})
}
