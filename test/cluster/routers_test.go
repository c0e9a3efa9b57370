package cluster_test

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/naradctl/naradctl-plane/internal/faults"
	"github.com/naradctl/naradctl-plane/test/rig/harness"
	"github.com/naradctl/naradctl-plane/test/stores"
)

// proxied starts a secured cluster with db/0 on node-1, an empty node-2, and a proxy whose router is only a viewer.
func proxied(t *testing.T, kind string) (*env, *stores.Proxy) {
	e := startSecured(t, 1, 0)
	e.set(&settings{HandoffTtl: durationpb.New(2 * time.Minute)})
	token := filepath.Join(t.TempDir(), "token")
	e.must(os.WriteFile(token, []byte(e.access("grant", "router", "--role", "viewer", "--token")), 0o600))
	e.database("node-1", kind, "db")
	e.does("topic", "create", "db", "--partitions", "1", "--store", "db")
	e.moved("db", 0, "node-1")
	e.database("node-2", kind, "db")
	args := append(e.cluster.Reach(e.cluster.ControllerAddresses()...), "--tls-cert=", "--tls-key=",
		"--token-file", token, "--drain-timeout", "5s", "--hold-timeout", "10m")
	p, err := stores.StartProxy(e.ctx, "../../deploy/stores", binaries.release, kind, "db", stores.ShortDir(e), args...)
	t.Cleanup(func() {
		if err := p.Stop(); err != nil || t.Failed() {
			t.Error(err, p.Logs())
		}
	})
	e.must(err)
	return e, p
}

// freezeForMove starts a move of db/0, which stays frozen until resume is called.
func (e *env) freezeForMove(to string) (resume func()) {
	frozen := e.arm(to, faults.MoveFrozen, "block", 0)
	e.begin("db", 0, to)
	e.struck(frozen)
	return func() { e.must(harness.DisarmFaults(e.ctx, e.cluster.Process(to))) }
}

func TestRouterCarriesClientsThroughMoves(t *testing.T) {
	t.Parallel()
	for _, kind := range []string{"redis", "postgresql"} {
		t.Run(kind, func(t *testing.T) {
			e, p := proxied(t, kind)
			result, err := p.UnderLoad(e.ctx, 4, func(more func() error) {
				e.must(more())
				e.begin("db", 0, "node-2")
				e.moved("db", 0, "node-2")
				e.must(more())

				t.Log("a move is canceled in its freeze")
				resume := e.freezeForMove("node-1")
				e.does("cluster", "move", "cancel", "db/0")
				resume()
				e.must(more())

				t.Log("a restarted router takes over the held clients")
				resume = e.freezeForMove("node-1")
				e.must(p.Router.Kill())
				e.must(p.Router.Start())
				resume()
				e.moved("db", 0, "node-1")
				e.must(more())
			})
			if err != nil || result.Failed+result.Lost > 0 || result.Reconnects > 3 {
				t.Fatalf("after 3 freezes: %+v, %v", result, err)
			}

			if kind == "postgresql" {
				t.Log("a transaction that never ends does not block the freeze")
				conn, err := p.PostgreSQL(e.ctx)
				e.must(err)
				defer conn.Close(e.ctx)
				e.must2(conn.Exec(e.ctx, "begin"))
			}
			t.Log("the proxy serves again although the router stays dead")
			resume := e.freezeForMove("node-2")
			e.must(p.Router.Kill())
			e.does("cluster", "move", "cancel", "db/0")
			resume()
			e.must(p.AwaitServing(e.ctx))
		})
	}
}

func TestRouterGivesEachTopicItsOwnPortAndEndpoint(t *testing.T) {
	t.Parallel()
	e := start(t, 1, 0, patient...)
	host := e.database("node-1", "redis", "db")
	for _, topic := range []string{"one", "two"} {
		e.does("topic", "create", topic, "--partitions", "1", "--store", "db")
		e.moved(topic, 0, "node-1")
	}
	routes := []string{"routes", "one", "two", "--template", "../../deploy/stores/haproxy.tmpl"}
	e.wants(2, "--listen-port two=PORT", routes...)
	config := e.does(append(routes, "--listen-port", "two=7100")...)
	for partition, port := range map[string]int{"one/0": 7000, "two/0": 7100} {
		if want := fmt.Sprintf(":%d\n    server owner %s\n",
			port, host.Address(partition)); !strings.Contains(config, want) {
			t.Errorf("%q is missing from:\n%s", want, config)
		}
	}
}
