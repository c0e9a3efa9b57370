package cluster_test

import (
	"errors"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/naradctl/naradctl-plane/test/rig/harness"
	"github.com/naradctl/naradctl-plane/test/rig/need"
)

// startEtcd runs three members of etcd until the test ends.
func startEtcd(t *testing.T) *harness.Etcd {
	t.Helper()
	need.Slow(t)
	binary, err := harness.BuildEtcd()
	if err != nil {
		t.Fatal(err)
	}
	on, err := harness.StartEtcd(t.Context(), binary, t.TempDir(), 3)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = on.Stop() })
	return on
}

// TestControllersOnEtcd covers election, failover and leadership transfer on etcd. Voter changes are refused, and
// status explains a loss of etcd's quorum.
func TestControllersOnEtcd(t *testing.T) {
	t.Parallel()
	on := startEtcd(t)
	e := startWith(t, 3, 2, func(o *harness.Options) {
		o.Etcd, o.ControllerArgs = on.Endpoints, slices.Concat(o.ControllerArgs, patient)
	})
	e.orders(4, 0)
	leader := e.leader().Name
	e.must(e.cluster.Process(leader).Kill())
	e.until("another controller leads", func() error {
		now, err := e.cluster.API.Leader(e.ctx)
		return errors.Join(err, harness.Check(now != leader, "%s still does", now))
	})
	e.statusDetails("controller " + leader)
	e.starts(e.cluster.Process(leader))
	// A controller that has only just started may not answer in time. The error advises a retry.
	e.until("leadership is transferred", func() error {
		out, code := e.cli("cluster", "controllers", "transfer-leader", leader)
		if code != 0 && !strings.Contains(out, "retry later") {
			return harness.Fatal(errors.New(out))
		}
		return harness.Check(code == 0, "%s", out)
	})
	e.wants(3, "etcd keeps the log and manages its own members", "cluster", "controllers", "remove", leader)
	e.wants(3, "etcd keeps the log and manages its own members", "cluster", "controllers", "promote", leader)
	first, to := e.way("orders", 0)
	e.move("orders", 0, to)

	for _, m := range on.Members[1:] {
		e.must(m.Kill())
	}
	e.statusDetails("etcd has no quorum")
	e.must(on.Members[1].Start())
	memberDown := e.problem("etcd_unhealthy", "")
	e.must(on.Members[2].Start())
	memberDown.resolved()
	e.move("orders", 0, first)
	e.verdict()
}

// TestMoveFromRaftToEtcd migrates the controllers from Raft to etcd through a backup, while the agents keep serving.
func TestMoveFromRaftToEtcd(t *testing.T) {
	t.Parallel()
	on := startEtcd(t)
	e := start(t, 3, 2)
	e.orders(6, 1<<20)
	file := filepath.Join(t.TempDir(), "plane.snap")
	e.does("cluster", "snapshot", "save", file)
	for _, p := range e.cluster.Controllers {
		e.must(p.Stop(15 * time.Second))
		for i, arg := range p.Args {
			if arg == "--peers" {
				p.Args[i], p.Args[i+1] = "--backend=etcd", "--etcd-endpoints="+strings.Join(on.Endpoints, ",")
			}
		}
	}
	first := e.cluster.Controllers[0]
	// The controller refuses to start on its Raft directory.
	e.must(first.Start())
	<-first.Done()
	if log := first.LogTail(1000); !strings.Contains(log, "is the data directory of a controller with backend raft") {
		t.Errorf("a directory of the other backend is not refused with the reason:\n%s", log)
	}
	for _, p := range e.cluster.Controllers {
		e.must(os.Rename(p.DataDir, p.DataDir+".raft"))
	}
	e.does("cluster", "snapshot", "restore", file, "--backend", "etcd", "--data-dir", first.DataDir,
		"--name", first.Name, "--advertise", first.Address)
	e.starts(e.cluster.Controllers...)
	e.confirmed("orders")
	_, to := e.way("orders", 0)
	e.move("orders", 0, to)
	e.verdict()
}
