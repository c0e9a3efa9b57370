package cluster_test

import (
	"context"
	"testing"
	"time"

	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/naradctl/naradctl-plane/test/stores"
)

func TestListenKeepsOneAddressThroughMoves(t *testing.T) {
	t.Parallel()
	e := start(t, 1, 0, patient...)
	e.set(&settings{HandoffTtl: durationpb.New(2 * time.Minute)})
	e.database("node-1", "redis", "db")
	e.does("topic", "create", "db", "--partitions", "1", "--store", "db")
	e.moved("db", 0, "node-1")
	second := e.database("node-2", "redis", "db")
	args := append(e.cluster.Reach(e.cluster.ControllerAddresses()...), "--hold-timeout", "10m")
	proxy, err := stores.StartListener(e.ctx, binaries.release, "redis", "db/0", stores.ShortDir(e), args...)
	t.Cleanup(func() {
		if err := proxy.Stop(); err != nil || t.Failed() {
			t.Error(err, proxy.Router.LogTail(4000))
		}
	})
	e.must(err)

	e.create("log", 1)
	e.wants(2, "needs no proxy", "routes", "log", "--listen", proxy.Address("db/0"))
	e.wants(2, "has no partition", "routes", "db/1", "--listen", proxy.Address("db/0"))
	e.wants(2, "is not HOST:PORT", "routes", "db", "--listen", "5432")
	e.wants(1, "choose a free address", "routes", "db", "--listen", proxy.Address("db/0"))

	load := stores.NewLoad(5*time.Millisecond, "db/0")
	writing, stop := context.WithCancel(e.ctx)
	defer stop()
	load.Add(writing, proxy)
	e.must(load.More(e.ctx, 20))

	t.Log("a connection that is made during the freeze is served by the new owner")
	resume := e.freezeForMove("node-2")
	e.must(proxy.AwaitLog(e.ctx, "holding clients"))
	served := make(chan error, 1)
	go func() {
		conn, err := proxy.Dial(e.ctx, "db/0")
		if err == nil {
			defer conn.Close()
			err = conn.Write(e.ctx, 0)
		}
		served <- err
	}()
	resume()
	e.must(<-served)
	e.must(proxy.AwaitLog(e.ctx, "to "+second.Address("db/0")))
	e.must(load.More(e.ctx, 20))
	stop()
	load.Wait()

	t.Log("new connections reach the last endpoint without the controllers")
	e.must(e.cluster.Controllers[0].Kill())
	if lost, err := load.Lost(e.ctx); err != nil || len(lost) > 0 {
		t.Errorf("lost writes: %v, %v", lost, err)
	}
}
