package cluster_test

import (
	"slices"
	"testing"
	"time"

	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/naradctl/naradctl-plane/internal/faults"
	nodev1 "github.com/naradctl/naradctl-plane/proto/naradnode/v1"
	"github.com/naradctl/naradctl-plane/test/rig/harness"
)

// The agents wait longer for a hand-over than they normally do, so that every one succeeds on a loaded machine too.
func TestReceiptsStayValidAfterAMove(t *testing.T) {
	t.Parallel()
	e := startWith(t, 1, 2, func(o *harness.Options) {
		o.ControllerArgs = slices.Concat(o.ControllerArgs, patient)
		o.Env = append(o.Env, faults.EnvPatient+"=1")
	})
	topic := e.topic("orders", 1)
	e.fill("orders", 1<<20)
	data := e.cluster.Data(e.cluster.Agents[0].Address)
	for move := range 3 {
		var held *nodev1.ConsumeResponse
		e.until("a record is consumed", func() (err error) {
			held, err = data.Consume(e.ctx, &nodev1.ConsumeRequest{
				Topic: "orders", Group: "g", MaxRecords: 1, VisibilityTimeout: durationpb.New(time.Hour),
			})
			return harness.Check(len(held.GetRecords()) == 1, "%v, %v", held, err)
		})
		assignments, err := e.cluster.API.Assignments(e.ctx, "orders")
		e.must(err)
		to := e.cluster.Agents[0].Name
		if assignments[0].GetOwner() == to {
			to = e.cluster.Agents[1].Name
		}
		e.move("orders", 0, to)
		e.reclaimed(topic, 0) // so that the source cannot be the one that accepts it
		receipts := []string{held.GetRecords()[0].GetReceipt()}
		if ack, err := data.Ack(e.ctx, &nodev1.AckRequest{Topic: "orders", Receipts: receipts}); ack.GetAcked() != 1 {
			t.Fatalf("after move %d, the new owner refuses the source's receipt: %v, %v", move+1, ack, err)
		}
	}
}
