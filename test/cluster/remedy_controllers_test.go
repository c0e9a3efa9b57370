package cluster_test

import (
	"crypto/tls"
	"crypto/x509"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/naradctl/naradctl-plane/internal/faults"
	"github.com/naradctl/naradctl-plane/test/rig/harness"
)

func TestRemediesForFailedControllers(t *testing.T) {
	t.Parallel()
	e := start(t, 3, 0, patient...)
	second, third := e.cluster.Controllers[1], e.cluster.Controllers[2]
	e.must(second.Kill())
	e.must(third.Kill())
	e.problem("no_leader", fmt.Sprintf("ctl-2 (%s), ctl-3 (", second.Address)).run().resolved()

	e.must(third.Kill())
	unreachable := e.problem("controller_unreachable", "ctl-3 is unreachable: restart it")
	atRisk := e.problem("quorum_at_risk", "of 3 voters 2 are active")
	unreachable.run().resolved()
	atRisk.run().resolved()

	rollBack := e.backUp(third)
	// The leader detects a rollback by entries that the controller has acknowledged to it.
	leader := e.leader()
	for passes := range uint32(3) {
		e.set(&settings{MaxPasses: new(50 + passes)})
		_, _, err := harness.OneState(e.ctx, e.cluster.Controllers)
		e.must(err)
	}
	rollBack()
	rolledBack := e.problem("controller_rolled_back", "empty that directory, and start it with --join").run()
	logged := e.advice(e.exitsWith(third, `naradctl-plane cluster controllers remove [^"\\]+`))
	if !slices.Equal(logged, e.advice(rolledBack.next())) {
		t.Errorf("the controller's log suggests %q, and status %q", logged, rolledBack.next())
	}
	e.must(os.RemoveAll(third.DataDir))
	e.joins(leader, third)
	rolledBack.resolved()
	e.must(e.cluster.API.AwaitVoters(e.ctx, 3))
}

// A leader may lack a time zone that its predecessor knew.
func TestRemedyForAnUnknownTimeZone(t *testing.T) {
	t.Parallel()
	e := start(t, 1, 1, patient...)
	zones := t.TempDir()
	// A version 1 TZif file with one local time type and no transitions.
	zone := "TZif" + strings.Repeat("\x00", 32) + "\x00\x00\x00\x01\x00\x00\x00\x04" + "\x00\x00\x00\x00\x00\x00UTC\x00"
	e.must(os.Mkdir(filepath.Join(zones, "Site"), 0o700))
	e.must(os.WriteFile(filepath.Join(zones, "Site", "East"), []byte(zone), 0o600))
	controller := e.cluster.Controllers[0]
	controller.Env = []string{"ZONEINFO=" + zones}
	e.restart(controller)
	e.set(&settings{RebalanceWindow: new("Sat 01:00-02:00 Site/East")})
	controller.Env = nil
	e.restart(controller)
	e.problem("window_invalid", "Site/East").run().resolved()
}

// Both partitions were moving to a node that the backup does not know, and that node is lost with the controllers.
func TestRemedyForUnconfirmedPartitions(t *testing.T) {
	t.Parallel()
	e := start(t, 1, 0, patient...)
	source, destination := newRedis(t), newRedis(t)
	t.Cleanup(e.cluster.KillAll) // before the servers stop, or an agent would restart them
	e.host("agent-1", "redis", source)
	e.topic("orders", 1)
	e.does("produce", "orders", "kept")
	e.does("topic", "create", "cache", "--store", "redis")
	e.moved("cache", 0, "agent-1")
	backup := filepath.Join(t.TempDir(), "plane.snap")
	e.does("cluster", "snapshot", "save", backup)
	lost := e.host("agent-2", "redis", destination)
	for _, topic := range []string{"orders", "cache"} {
		begun := e.arm(lost.Name, faults.MoveBegun, "block", e.assignment(topic, 0).GetPartition().GetTopicId())
		e.begin(topic, 0, lost.Name)
		e.struck(begun)
	}
	e.must(lost.Kill())
	e.loseControllers()
	e.restore(backup)

	log := e.problem("unconfirmed", "nodes that have not reported: none").run()
	e.problem("unconfirmed", "may have a newer copy of cache/0").run().resolved()
	log.resolved()
	e.confirmed("orders", "cache")
	e.says("kept", "topic", "peek", "orders")
	e.must2(source.call(e.ctx, "set", "key", "value"))
}

func TestRemedyForAnExpiringCertificate(t *testing.T) {
	t.Parallel()
	e := startWith(t, 1, 1, func(o *harness.Options) {
		secureWith(t, o, "tls init", "tls issue host --host 127.0.0.1 --days 1")
		o.ControllerArgs = slices.Concat(o.ControllerArgs, patient)
	})
	expiring := e.problem("certificate_expiry", "node agent-1").run()
	agent := e.cluster.Agents[0]
	e.until("the running agent serves the new certificate", func() error {
		conn, err := tls.Dial("tcp", agent.Address, clientTLS(t, e.cluster.Dir))
		if err != nil {
			return err
		}
		defer conn.Close()
		cert := conn.ConnectionState().PeerCertificates[0]
		return harness.Check(cert.NotAfter.After(cert.NotBefore.AddDate(0, 1, 0)), "it expires at %s", cert.NotAfter)
	})
	e.restart(e.cluster.Controllers[0]) // otherwise its next check is 30 seconds away
	e.create("orders", 1)
	expiring.resolved()
}

func TestRemedyForAnExpiringCA(t *testing.T) {
	t.Parallel()
	e := startWith(t, 1, 1, func(o *harness.Options) {
		secureWith(t, o, "tls init --days 3", "tls issue host --host 127.0.0.1")
		o.ControllerArgs = slices.Concat(o.ControllerArgs, patient)
	})
	controller := e.cluster.Controllers[0]
	expiring := e.problem("ca_expiry", "controller "+controller.Name+", node agent-1:")
	renewed := e.follow(expiring.next())
	e.follow(renewed, "NAME", "host")
	// The agent still trusts only the old CA, although the leader can verify its certificate with the new one.
	e.restart(controller)
	stillExpiring := e.problem("ca_expiry", "certificates of node agent-1:")
	stillExpiring.next() // the renewal is done
	e.restartAgent("agent-1")
	expiring.resolved()
	stillExpiring.resolved()
	e.create("orders", 1)
}

// secureWith runs commands that create a CA and host.crt, and makes the daemons and the clients use them.
func secureWith(t *testing.T, o *harness.Options, commands ...string) {
	dir := o.Dir
	for _, line := range commands {
		cmd := exec.CommandContext(t.Context(), binaries.release, append(strings.Fields(line), "--dir", dir)...)
		if out, err := cmd.CombinedOutput(); err != nil {
			t.Fatalf("%s: %v\n%s", line, err, out)
		}
	}
	o.Dialer = new(harness.Dialer)
	o.Secure(clientTLS(t, dir))
	flags := []string{"--tls-ca", dir + "/ca.crt", "--tls-cert", dir + "/host.crt", "--tls-key", dir + "/host.key"}
	o.ControllerArgs, o.AgentArgs = slices.Concat(o.ControllerArgs, flags), slices.Concat(o.AgentArgs, flags)
}

func clientTLS(t *testing.T, dir string) *tls.Config {
	cert, err := tls.LoadX509KeyPair(dir+"/host.crt", dir+"/host.key")
	if err != nil {
		t.Fatal(err)
	}
	ca, err := os.ReadFile(dir + "/ca.crt")
	if err != nil {
		t.Fatal(err)
	}
	roots := x509.NewCertPool()
	roots.AppendCertsFromPEM(ca)
	return &tls.Config{MinVersion: tls.VersionTLS13, RootCAs: roots, Certificates: []tls.Certificate{cert}}
}
