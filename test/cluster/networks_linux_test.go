package cluster_test

import (
	"context"
	"fmt"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/naradctl/naradctl-plane/test/rig/harness"
	"github.com/naradctl/naradctl-plane/test/rig/need"
	"github.com/naradctl/naradctl-plane/test/stores"
)

// The daemons advertise the public network. The test's process is the application's host, with number 254 on both.
const (
	publicNetwork  = "198.18.0."
	privateNetwork = "10.71.0."
)

// inOwnNetwork reports whether the test runs in a network namespace of its own. Otherwise it has run it in one.
func inOwnNetwork(t *testing.T) bool {
	t.Helper()
	const variable = "CLUSTER_TEST_OWN_NETWORK"
	if os.Getenv(variable) != "" {
		return true
	}
	need.Slow(t)
	t.Parallel()
	need.Programs(t, "ip", "unshare", "nsenter", "runuser", "pg_createcluster", "redis-server")
	need.Available(t, "namespaces, as root",
		exec.Command("unshare", "--net", "--mount", "runuser", "-u", "postgres", "true").Run())
	cmd := exec.Command(os.Args[0], "-test.run=^"+t.Name()+"$", "-test.v")
	cmd.Env = append(os.Environ(), variable+"=1", "CLUSTER_TEST_RELEASE="+binaries.release,
		"CLUSTER_TEST_FAULTS="+binaries.faults)
	cmd.SysProcAttr = &syscall.SysProcAttr{Cloneflags: syscall.CLONE_NEWNET}
	out, err := cmd.CombinedOutput()
	if t.Logf("%s", out); err != nil || !strings.Contains(string(out), "--- PASS: "+t.Name()) {
		t.Fatalf("the test has not passed in its namespace: %v", err)
	}
	return false
}

// networkHost has its own network, and its own /run and Debian configuration of PostgreSQL.
type networkHost struct {
	t *testing.T
	// enter is the command prefix that enters the host. It is empty for the test's own.
	enter []string
	dir   string
}

func (h networkHost) command(args ...string) *exec.Cmd {
	args = slices.Concat(h.enter, args)
	cmd := exec.Command(args[0], args[1:]...)
	cmd.Dir = "/"
	return cmd
}

func (h networkHost) sh(format string, args ...any) {
	h.t.Helper()
	script := fmt.Sprintf(format, args...)
	if out, err := h.command("sh", "-ec", script).CombinedOutput(); err != nil {
		h.t.Fatalf("%s: %v\n%s", script, err, out)
	}
}

// background runs a program until the test ends, and returns its process ID.
func (h networkHost) background(args ...string) int {
	h.t.Helper()
	cmd := h.command(args...)
	if err := cmd.Start(); err != nil {
		h.t.Fatal(err)
	}
	h.t.Cleanup(func() {
		_ = cmd.Process.Kill() // it may have exited
		_ = cmd.Wait()
	})
	return cmd.Process.Pid
}

// addNetworkHost starts the agent db-N on a host that is plugged into both networks, but has only its public address.
func (e *env) addNetworkHost(n int, options string) networkHost {
	e.Helper()
	here := networkHost{t: e.T}
	pid := strconv.Itoa(here.background("unshare", "--net", "--mount", "sleep", "1000"))
	e.until("the host has its namespaces", func() error {
		name, err := os.ReadFile("/proc/" + pid + "/comm")
		return harness.Check(string(name) == "sleep\n", "it runs %q: %v", name, err)
	})
	h := networkHost{e.T, []string{"nsenter", "--target", pid, "--net", "--mount"}, stores.ShortDir(e)}
	for _, network := range []string{"public", "private"} {
		here.sh("ip link add %[1]s%[2]d master %[1]s up type veth peer name %[1]s netns %[3]s", network, n, pid)
	}
	h.sh(`for link in lo public private; do ip link set $link up; done
		ip address add %s%d/24 dev public
		for dir in /run /etc/postgresql /var/log/postgresql; do mount -t tmpfs -o mode=755 none $dir; done
		install -d -o postgres /run/postgresql`, publicNetwork, n)
	e.Cleanup(func() {
		e.cluster.KillAll() // an agent would restart the servers
		for _, kind := range []string{"postgresql", "redis"} {
			e.must((&stores.Builtin{Kind: kind, Dir: h.dir}).Stop())
		}
	})
	e.cluster.Place = func(string) (harness.Placement, error) {
		address := fmt.Sprintf("%s%d:7500", publicNetwork, n)
		return harness.Placement{Listen: address, Advertise: address, Start: func(cmd *exec.Cmd) error {
			inside := h.command(cmd.Args...)
			cmd.Path, cmd.Args = inside.Path, inside.Args
			return cmd.Start()
		}}, nil
	}
	name := fmt.Sprint("db-", n)
	e.must2(e.cluster.AddAgent(e.ctx, name, "--stores-dir", filepath.Join(h.dir, "stores"),
		"--stores", "pg=postgresql?systemd=false"+options, "--stores", "cache=redis?systemd=false"+options))
	e.until(name+" has its stores", func() error {
		return harness.Check(len(e.members()[name].GetNode().GetStores()) == 2, "it has not")
	})
	return h
}

// connectApplication logs in to PostgreSQL from the test's own host, and stays connected until the test ends.
func (e *env) connectApplication(host string, timeout time.Duration) error {
	ctx, cancel := context.WithTimeout(e.ctx, timeout)
	defer cancel()
	conn, err := pgx.Connect(ctx, "postgres://postgres@"+host+"/postgres?sslmode=disable")
	if err == nil {
		e.Cleanup(func() { _ = conn.Close(e.ctx) }) // the server may have moved
		_, err = conn.Exec(ctx, "select from orders")
	}
	return err
}

func TestMovesTellWhatClientsWillSee(t *testing.T) {
	if !inOwnNetwork(t) {
		return
	}
	networkHost{t: t}.sh(`ip link set lo up
		ip link add name public up type bridge; ip address add %s254/24 dev public
		ip link add name private up type bridge; ip address add %s254/24 dev private`, publicNetwork, privateNetwork)
	e := startWith(t, 1, 0, func(o *harness.Options) {
		o.Secured, o.ControllerArgs = true, slices.Concat(o.ControllerArgs, patient)
		o.Place = func(string) (harness.Placement, error) {
			return harness.Placement{Listen: publicNetwork + "254:7400", Advertise: publicNetwork + "254:7400"}, nil
		}
	})
	e.does("cluster", "settings", "set", "handoff_ttl=1m")
	one, two := e.addNetworkHost(1, ""), e.addNetworkHost(2, "&host="+privateNetwork+"2")
	two.sh("ip address add %s2/24 dev private; ip address add 10.72.0.2/24 dev private", privateNetwork)
	shows := func(out string, wanted ...string) {
		t.Helper()
		for _, text := range wanted {
			if !strings.Contains(out, text) {
				t.Errorf("%q is missing from:\n%s", text, out)
			}
		}
	}
	move := func(partition, to, flag string) []string {
		return []string{"cluster", "move", "start", partition, "--to", to, flag, "--timeout", "3m"}
	}
	psql := []string{"runuser", "-u", "postgres", "--", "psql", "-Xc"}

	// Debian's default configuration, with clients on the socket and on loopback.
	one.sh(`pg_createcluster "$(ls /usr/lib/postgresql | tail -n 1)" main -d %s/main --locale C.UTF-8 --start \
			-- --no-sync --wal-segsize=1 -A trust
		runuser -u postgres -- psql -Xc 'create table orders as select 1 id'
		echo 'host all all samenet trust' | tee -a /etc/postgresql/*/main/pg_hba.conf`, one.dir)
	e.does("store", "adopt", "shop", "--store", "pg", "--node", "db-1", "--dir", one.dir+"/main")
	e.moved("shop", 0, "db-1")
	shows(e.says("no client is connected", move("shop/0", "db-2", "--dry-run")...),
		"warning: it accepts only local connections", "listen_addresses", "it listens on 127.0.0.1:5432",
		"it will listen on localhost:5432")
	one.background(append(psql, "select pg_sleep(600)")...)
	one.background(append(psql, "select pg_sleep(600)", "-h", "127.0.0.1")...)
	const local = "clients on its own host are connected to /var/run/postgresql/.s.PGSQL.5432 (1), 127.0.0.1:5432 (1)"
	e.says("warning: "+local, move("shop/0", "db-2", "--dry-run")...)
	shows(e.does(move("shop/0", "db-2", "--wait")...), "warning: shop/0: clients on its own host",
		"warning: shop/0: it accepts only local", "warning: partition shop/0 has moved to db-2, but accepts only local")
	if _, code := e.cli("cluster", "status", "--check"); code == 0 {
		t.Error("status is OK, although the application cannot connect")
	}
	unreachable := e.problem("service_unreachable", "make the service listen on an address of that host")
	two.sh(`runuser -u postgres -- psql -Xc "alter system set listen_addresses = 'localhost,%s2,10.72.0.2'"`,
		privateNetwork)
	e.follow(unreachable.GetText())
	e.must(e.connectApplication(privateNetwork+"2", time.Minute))
	unreachable.resolved()

	// db-1 has neither of the private networks.
	two.sh(`mkdir %[1]s/redis; redis-server --dir %[1]s/redis --bind %[2]s2 --protected-mode no --daemonize yes
		until redis-cli -h %[2]s2 ping; do sleep 0.1; done`, two.dir, privateNetwork)
	e.does("store", "adopt", "sessions", "--store", "cache", "--node", "db-2", "--dir", two.dir+"/redis")
	e.moved("sessions", 0, "db-2")
	for _, partition := range []string{"shop/0", "sessions/0"} {
		e.wants(3, "private address 10.71.0.2, and would listen on the public address 198.18.0.1",
			move(partition, "db-1", "--dry-run")...)
	}
	one.sh("ip address add %s1/24 dev private", privateNetwork)
	e.wants(3, "cannot listen on 10.72.0.2:5432", move("shop/0", "db-1", "--dry-run")...)
	one.sh("ip address add 10.72.0.1/24 dev private")

	// Its firewall lacks PostgreSQL's port.
	one.sh("ip rule add priority 20 ipproto tcp sport 5432 blackhole")
	evacuate := []string{"cluster", "maintenance", "start", "db-2", "--evacuate", "--timeout", "3m"}
	notes := []string{
		"shop/0: clients on other hosts are connected from 10.71.0.254 (",
		"shop/0: the new host's firewall must open TCP port 5432 to the clients",
		"shop/0: it will listen on localhost:5432, 10.71.0.1:5432, 10.72.0.1:5432",
		"sessions/0: it listens on 10.71.0.2:6379", "sessions/0: it will listen on 10.71.0.1:6379",
	}
	// A host that is leaving cannot keep an address. The leader drops that note by the code that the agent reports.
	shows(e.does(append(move("shop/0", "db-1", "--dry-run"), "-o", "json")...), `"keep_address"`, "--keep-address")
	drain := e.does("cluster", "decommission", "db-2", "--dry-run", "--timeout", "3m")
	if shows(drain, notes...); strings.Contains(drain, "shop/0 --keep-address") {
		t.Errorf("a decommission suggests keeping an address:\n%s", drain)
	}
	shows(e.does(append(evacuate, "--wait")...), append(notes,
		"warning: partition shop/0 has moved to db-1, but does not accept connections at 10.71.0.1:5432 from db-2",
		", but clients may not reach shop/0 (")...)
	if e.connectApplication(privateNetwork+"1", 200*time.Millisecond) == nil {
		t.Error("the firewall admits the application")
	}
	for host, open := range map[string]bool{privateNetwork + "1": true, publicNetwork + "1": false} {
		conn, err := net.Dial("tcp", host+":6379")
		if (err == nil) != open {
			t.Errorf("Redis at %s: %v", host, err)
		} else if open {
			e.must(conn.Close())
		}
	}
	// A firewall that admits only the application is no problem, although the other node still cannot connect.
	unreachable = e.problem("service_unreachable", "open TCP port 5432 to the clients in the firewall of db-1")
	one.sh("ip rule add priority 10 to %s254 lookup main", privateNetwork)
	e.must(e.connectApplication(privateNetwork+"1", time.Minute))
	unreachable.resolved()
	e.moved("shop", 0, "db-1")
}
