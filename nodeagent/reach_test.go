package nodeagent

import (
	"fmt"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/naradctl/naradctl-plane/internal/cluster"
	"github.com/naradctl/naradctl-plane/internal/rpc/failover"
	"github.com/naradctl/naradctl-plane/test/rig/must"
)

// agentServing is like agent, but lets adapt change the agent's server.
func (c *testController) agentServing(t *testing.T, id cluster.NodeID, adapt func(*http.Server)) *testAgent {
	t.Helper()
	a := startAgent(t, agentOptions{id: id, dir: t.TempDir(), controllers: []string{c.address}, server: adapt})
	a.waitReady(t)
	return a
}

func TestNoMoveToANodeThatRefusesNewConnections(t *testing.T) {
	c := startController(t)
	a := c.agent(t, "a")
	first := cluster.PartitionID{Topic: c.createTopic(t, "orders", 2).ID}
	second := cluster.PartitionID{Topic: first.Topic, Index: 1}
	a.append(t, first, "one")
	a.append(t, second, "two")
	var firewalled atomic.Bool
	b := c.agentServing(t, "b", func(s *http.Server) {
		s.ConnState = func(conn net.Conn, state http.ConnState) {
			if state == http.StateNew && firewalled.Load() {
				_ = conn.Close()
			}
		}
	})
	c.move(t, "orders", 0, "b") // its audit leaves established connections
	a.waitNothing(t, first)
	firewalled.Store(true)
	eventually(t, "the earlier check expires", func() error {
		if a.reach.check(t.Context(), "b") == nil {
			return fmt.Errorf("%s counts as reachable", b.address)
		}
		return nil
	})
	c.move(t, "orders", 1, "b")
	eventually(t, "a failed attempt that names the link", func() error {
		if c.assignment(second).Owner != "a" {
			t.Fatal("the partition has moved to a node that accepts no connections")
		}
		moves := fmt.Sprintf("%+v", b.mover.Progress())
		if !strings.Contains(moves, "node a cannot connect to node b at "+b.address) {
			return fmt.Errorf("moves: %s", moves)
		}
		return nil
	})
	firewalled.Store(false)
	b.append(t, second, "three")
}

func TestReachCheck(t *testing.T) {
	a := startController(t).agent(t, "a")
	serve := func(h http.HandlerFunc) string {
		s := httptest.NewServer(h)
		t.Cleanup(s.Close)
		return s.Listener.Addr().String()
	}
	answering := func(body string) string {
		return serve(func(w http.ResponseWriter, _ *http.Request) { _, _ = io.WriteString(w, body) })
	}
	b, other := answering(`{"node":"b"}`), answering(`{"node":"c"}`)
	broken := serve(func(http.ResponseWriter, *http.Request) { panic(http.ErrAbortHandler) })
	smallOnly := serve(func(_ http.ResponseWriter, r *http.Request) {
		if len(fmt.Sprint(r.Header)) > 1500 {
			<-r.Context().Done()
		}
	})
	for _, tc := range []struct {
		name, address string
		witnesses     []string
		want          string
	}{
		{"healthy", b, nil, ""},
		{"older release", answering(`{"status":"ok"}`), nil, ""},
		{"another node", other, []string{broken}, "node c answers there"},
		{"large packets are lost", smallOnly, nil, "MTU"},
		{"no third host", broken, nil, "cannot connect"},
		{"a third host answers", broken, []string{broken, other}, "cannot connect"},
		{"the source reaches nobody", broken, []string{broken, broken}, ""},
	} {
		t.Run(tc.name, func(t *testing.T) {
			c := a.newReachCheck()
			c.addressOf = func(cluster.NodeID) (string, bool) { return tc.address, true }
			c.witnesses = func(string) []string { return tc.witnesses }
			if tc.address == smallOnly {
				c.transport.(*failover.Bound).Transport.ResponseHeaderTimeout = 100 * time.Millisecond
			}
			if err := c.check(t.Context(), "b"); tc.want == "" {
				must.OK(t, err)
			} else if err == nil || !strings.Contains(err.Error(), tc.want) {
				t.Errorf("got %v, want %q", err, tc.want)
			}
		})
	}
}

func TestWitnessesAreOnThirdHosts(t *testing.T) {
	all := []string{"a:7400", "b:7400", "c:7500", "c:7400", "[fd00::1]:7500", "e:7500", "f:7500"}
	if got := onOtherHosts(all, "a:7500", "b:7500"); !slices.Equal(got, []string{all[2], all[4], all[5]}) {
		t.Errorf("witnesses: %v", got)
	}
}
