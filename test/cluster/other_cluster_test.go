package cluster_test

import (
	"context"
	"net"
	"slices"
	"sync/atomic"
	"testing"
	"time"

	"github.com/naradctl/naradctl-plane/client"
	nodev1 "github.com/naradctl/naradctl-plane/proto/naradnode/v1"
	planev1 "github.com/naradctl/naradctl-plane/proto/naradplane/v1"
	"github.com/naradctl/naradctl-plane/test/rig/harness"
)

// takeAddress restarts a daemon at the address of another daemon, which must have stopped.
func (e *env) takeAddress(p, stopped *harness.Process) {
	e.Helper()
	e.must(p.Stop(time.Minute))
	p.Address, p.Listen = stopped.Address, stopped.Listen
	p.Args = append(p.Args, "--listen", p.Listen, "--advertise", p.Address)
	e.starts(p)
}

// An agent of a test cluster gets the address of a stopped node, and has a topic of the same name. Neither clients nor
// agents may use it.
func TestAgentOfAnotherClusterIsUnreachable(t *testing.T) {
	t.Parallel()
	e, test := start(t, 1, 2, slices.Concat(patient, []string{"--dead-after", "5m"})...), start(t, 1, 2, patient...)
	e.topic("orders", 1)
	test.topic("orders", 1)
	owner, other := e.ownerAndOther("orders")
	stranger, _ := test.ownerAndOther("orders")
	test.numbered("orders", stranger, 0, 1)
	e.numbered("orders", other, 0, 1)
	e.hasNumbered("orders", 1)
	e.must(owner.Kill())
	test.takeAddress(stranger, owner)

	e.does(append([]string{"produce", "orders"}, numberedValues(1, 5)...)...)
	e.numbered("orders", other, 5, 10)
	test.hasNumbered("orders", 1)
	e.statusDetails(owner.Name) // the stranger does not pass for the stopped node

	e.must(stranger.Kill())
	e.starts(owner)
	e.hasNumbered("orders", 10)
}

// A running client follows a cluster that is rebuilt at its controller's address, even if that cluster could resume the
// client's watch.
func TestClientFollowsARebuiltCluster(t *testing.T) {
	t.Parallel()
	e, rebuilt := start(t, 1, 1, patient...), start(t, 1, 1, patient...)
	e.topic("orders", 1)
	rebuilt.topic("later", 20)
	rebuilt.topic("orders", 1)
	old, controller := e.cluster.Controllers[0], rebuilt.cluster.Controllers[0]
	var address atomic.Value
	address.Store(old.Address)
	c, err := client.New(client.Options{
		Controllers: []string{old.Address},
		DialContext: func(ctx context.Context, network, to string) (net.Conn, error) {
			if to == old.Address {
				to = address.Load().(string)
			}
			return new(net.Dialer).DialContext(ctx, network, to)
		},
	})
	e.must(err)
	defer c.Close()
	produce := func() error {
		_, err := c.Data().Produce(e.ctx, &nodev1.ProduceRequest{
			Topic: "orders", Records: []*nodev1.ProduceRecord{{Value: []byte(numberedValues(0, 1)[0])}},
		})
		return err
	}
	e.until("the client produces", produce)

	address.Store(controller.Address)
	e.cluster.KillAll()
	e.must2(c.Topics().DescribeTopic(e.ctx, &planev1.DescribeTopicRequest{Name: "later"}))
	e.until("the client produces again", produce)
	rebuilt.hasNumbered("orders", 1)
}
