package stores

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"net"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"

	"github.com/naradctl/naradctl-plane/driver"
	"github.com/naradctl/naradctl-plane/internal/drivers/dbhost"
	"github.com/naradctl/naradctl-plane/test/rig/harness"
	"github.com/naradctl/naradctl-plane/test/rig/must"
)

// Redis 7.0 lists a user's commands in an order that differs between processes.
func TestBuiltinRedisComparesUsersByTheirPermissions(t *testing.T) {
	a, b := startRedis(t), newSide(t, "redis")
	names := strings.Fields("get set del ping client client|id client|list config|get @read @admin")
	random := rand.New(rand.NewPCG(1, 2))
	rules := func() (out []string) {
		for range 6 {
			out = append(out, string("++-"[random.IntN(3)])+names[random.IntN(len(names))])
		}
		return out
	}
	const users = 20
	for i := range users {
		set := []any{"acl", "setuser", i, "on", "~k", "(~k* " + strings.Join(rules(), " ") + ")"}
		for _, rule := range rules() {
			set = append(set, rule)
		}
		equal(t, "setuser", a.redis(set...), "OK")
	}
	verdicts := func(s *side) (out string) {
		client := s.Redis(db)
		defer client.Close()
		for i := range users {
			for _, command := range [][]any{{"get", "k"}, {"set", "k2", 1}, {"del", "k"}, {"ping"}, {"client", "id"},
				{"client", "list"}, {"client", "info"}, {"config", "get", "hz"}} {
				out += client.Text(s.ctx, append([]any{"acl", "dryrun", i}, command...)...) + "\n"
			}
		}
		return out
	}
	b.follow(a)
	equal(t, "differences", b.differences(a), "")
	equal(t, "setuser", a.redis("acl", "setuser", 0, "+client", "-client|id", "-get", "+del"), "OK")
	want := verdicts(a)
	b.takeOver(a)
	equal(t, "permissions", verdicts(b), want)
}

// fillClients opens connections until the server refuses one.
func (s *side) fillClients() (clients []*RedisClient) {
	for {
		client := s.Redis(db)
		s.t.Cleanup(client.Close)
		if client.Text(s.ctx, "ping") != "PONG" {
			return clients
		}
		clients = append(clients, client)
	}
}

func TestBuiltinRedisAtMaxclientsKeepsServing(t *testing.T) {
	a := startRedis(t, "maxclients 8")
	var clients []*RedisClient
	a.until("the driver is refused", func() error {
		clients = append(clients, a.fillClients()...)
		err := a.driver.Probe(a.ctx, a.p)
		return harness.Check(strings.Contains(fmt.Sprint(err), "reached maxclients"), "the probe returns %v", err)
	})
	a.open()
	equal(t, "write", clients[0].Text(a.ctx, "set", "key", 1), "OK")
	equal(t, "limit", clients[0].Text(a.ctx, "config", "set", "maxclients", 100), "OK")
}

// A stop that is cancelled during its snapshot must not depend on clients, which could lift a pause or take every
// connection.
func TestBuiltinRedisI1LocksClientsOutDuringAStop(t *testing.T) {
	t.Parallel()
	for _, end := range []string{"cancelled", "continued"} {
		t.Run(end, func(t *testing.T) {
			a := startRedis(t, `rename-command PSYNC ""`, "maxclients 8")
			a.redis("mset", "a", 1, "b", 2)
			server := a.server()
			ctx, cancel := context.WithCancel(a.ctx)
			defer cancel()
			stopped := make(chan error, 1)
			// Redis cannot open its temporary file until the test reads from it.
			temp := a.path(fmt.Sprintf("temp-%d.rdb", server.PID))
			must.OK(t, errors.Join(syscall.Mkfifo(temp, 0o600), os.Chmod(temp, 0o666)))
			go func() { stopped <- a.driver.Close(ctx, a.p) }()
			a.until("the port is closed", func() error {
				conn, err := net.Dial("tcp", a.Address(db))
				if err == nil {
					return errors.Join(errors.New("it is open"), conn.Close())
				}
				return nil
			})
			cancel()
			equal(t, "stopped", <-stopped == nil, false)
			pipe := must.Get(os.OpenFile(temp, os.O_RDWR, 0))
			defer pipe.Close()
			must.OK(t, os.RemoveAll(temp))

			a.restartDriver()
			if end == "continued" {
				must.OK(t, a.redisDriver().StopPaused(a.ctx, a.p, a.p.Directory))
			}
			a.open()
			equal(t, "same server", a.server() == server, end == "cancelled")
			equal(t, "write", a.redis("incr", "b"), "3")
		})
	}
}

func TestBuiltinRedisNeverFreezesWhatItCannotThaw(t *testing.T) {
	a, b := startRedis(t, admin), newSide(t, "redis")
	b.Login = "admin"
	b.restartDriver()
	b.follow(a)
	for _, command := range []string{"client|unpause", "acl|deluser"} {
		equal(t, "setuser", a.redis("acl", "setuser", "admin", "+@all", "-"+command), "OK")
		want := strings.Replace(command, "|", " ", 1) + " is renamed, or denied to user admin"
		contains(t, fmt.Sprint(a.offer().Blockers), want)
		_, err := a.driver.Cutover(a.ctx, a.p)
		contains(t, fmt.Sprint(err), want)
		a.open()
		equal(t, "write", a.redis("set", "key", 1), "OK")
	}
	equal(t, "setuser", a.redis("acl", "setuser", "admin", "+@all", "-psync", "-save"), "OK")
	contains(t, fmt.Sprint(a.offer().Blockers), "the command save")
	equal(t, "setuser", a.redis("acl", "setuser", "admin", "+@all"), "OK")
}

func TestBuiltinRedisReportsAnOverrunBuffer(t *testing.T) {
	// The delay keeps each copy running until the source ends it.
	a, b := startRedis(t, `save ""`, "repl-backlog-size 16kb", "rdb-key-save-delay 900000000"), newSide(t, "redis")
	a.redis("set", "key", 1)
	from := a.upstream()
	equal(t, "limit", a.redis("config", "set", "client-output-buffer-limit", "replica 1mb 0 0"), "OK")
	// Redis 7.0 would leave the connection open in the child of a diskless copy until that exits.
	equal(t, "set", a.redis("config", "set", "repl-diskless-sync", "no"), "OK")
	client, copies := a.Redis(db), 1
	defer client.Close()
	copying := func() error {
		return harness.Check(client.Info(a.ctx, "total_forks") == fmt.Sprint(copies), "copy %d has not begun", copies)
	}
	b.until("the first copy runs", func() error {
		_, err := b.driver.Standby(b.ctx, b.p, from)
		return errors.Join(err, copying())
	})
	// failure ends the running copy with a command, and returns the error once the next one runs.
	failure := func(end ...any) string {
		a.redis(end...)
		copies++
		a.until("the next copy runs", copying)
		_, err := b.driver.Standby(b.ctx, b.p, from)
		return fmt.Sprint(err)
	}
	for range 2 {
		contains(t, failure("set", "key", strings.Repeat("x", 2<<20)), "overrun the source's buffer of 1.0 MiB")
	}
	text := failure("client", "kill", "type", "replica")
	equal(t, "an overrun in "+text, strings.Contains(text, "overrun"), false)
	a.redis("config", "set", "rdb-key-save-delay", 0)
}

func TestBuiltinRedisKeepsAnUnlimitedReplicaBuffer(t *testing.T) {
	a := startRedis(t, "client-output-buffer-limit replica 0 0 0")
	a.upstream()
	contains(t, a.redis("config", "get", "client-output-buffer-limit"), " 0 0 0 pubsub")
}

func TestBuiltinRedisCarriesAnAOFThatIsBeingEnabled(t *testing.T) {
	t.Parallel()
	for _, method := range []string{"warm", "files"} {
		t.Run(method, func(t *testing.T) {
			a, b := startRedis(t), newSide(t, "redis")
			a.redis("set", "key", 1)
			if method == "warm" {
				b.follow(a)
			}
			// Only the child that writes the first file inherits the delay.
			client := a.Redis(db)
			defer client.Close()
			must.Get(client.Pipeline(a.ctx, []any{"config", "set", "rdb-key-save-delay", 900_000_000},
				[]any{"config", "set", "appendonly", "yes"}))
			a.until("the child runs", func() error {
				return harness.Check(client.Info(a.ctx, "aof_rewrite_in_progress") == "1", "it does not")
			})
			a.redis("config", "set", "rdb-key-save-delay", 0)
			if method == "warm" {
				b.takeOver(a)
			} else {
				b.copyFrom(a)
			}
			must.OK(t, b.redisDriver().AwaitConfigured(b.ctx, b.p))
			equal(t, "appendonly", b.redis("config", "get", "appendonly"), "[appendonly yes]")
			equal(t, "key", b.redis("get", "key"), "1")
		})
	}
}

func TestBuiltinRedisChecksItsSocketOnTheDestination(t *testing.T) {
	a, b := startRedis(t, "unixsocket {etc}/redis.sock"), redisHost(t)
	equal(t, "blockers", b.blockers(a.offer()), "")
	// Both hosts are one machine, so the offer is edited to name another path.
	offerAt := func(socket, port string) driver.Offer {
		offer := a.offer()
		offer.Spec = []byte(strings.NewReplacer(a.etc("redis.sock"), socket,
			`"port":"`+Port(db)+`"`, `"port":"`+port+`"`).Replace(string(offer.Spec)))
		return offer
	}
	missing := b.etc("missing/redis.sock")
	equal(t, "blockers with a port", b.blockers(offerAt(missing, Port(db))), "")
	contains(t, b.blockers(offerAt(missing, "0")), "listens only on "+missing)
	equal(t, "directory created", dbhost.Exists(filepath.Dir(missing)), false)

	other := must.Get(net.Listen("unix", b.etc("other.sock")))
	defer other.Close()
	must.OK(t, os.Chmod(b.etc("other.sock"), 0o777))
	contains(t, b.blockers(offerAt(b.etc("other.sock"), Port(db))), "another server listens on")
}

func TestBuiltinRedisWarnsIfTheBacklogExceedsMaxmemory(t *testing.T) {
	a := startRedis(t, "maxmemory 64mb")
	equal(t, "notes", len(a.offer().Notes), 0)
	a.redis("config", "set", "repl-backlog-size", "64mb")
	contains(t, fmt.Sprint(a.offer().Notes), "64 MiB", "exceeds maxmemory")
}
