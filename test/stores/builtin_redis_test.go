package stores

import (
	"bytes"
	"crypto/sha256"
	"errors"
	"fmt"
	"net"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"testing"

	"github.com/naradctl/naradctl-plane/internal/drivers/dbhost"
	"github.com/naradctl/naradctl-plane/internal/drivers/redis"
	"github.com/naradctl/naradctl-plane/test/rig/harness"
	"github.com/naradctl/naradctl-plane/test/rig/must"
)

// startRedis adopts a server that was started without the driver.
func startRedis(t *testing.T, config ...string) *side {
	t.Helper()
	t.Parallel()
	s := redisHost(t, config...)
	s.configureRedis(config...)
	s.startByHand(s.etc("redis.conf"))
	s.adopt()
	return s
}

// admin is the driver's user in configurations that disable the default one.
var admin = fmt.Sprintf("user admin on #%x ~* &* +@all", sha256.Sum256([]byte(Password)))

// redisHost returns a host whose driver can log in to a server with the given configuration.
func redisHost(t *testing.T, config ...string) *side {
	t.Helper()
	s := newSide(t, "redis")
	must.OK(t, s.account.MakeDir(s.etc("")))
	if slices.Contains(config, admin) {
		s.Login = "admin"
		s.restartDriver()
	}
	return s
}

// etc returns the path of an operator's file outside the data directory.
func (s *side) etc(name string) string { return filepath.Join(s.Dir, "etc", name) }

// configureRedis creates the data directory and redis.conf, in which {etc} stands for the file's own directory.
func (s *side) configureRedis(config ...string) {
	s.t.Helper()
	must.OK(s.t, s.account.MakeDir(s.p.Directory))
	lines := []string{"bind " + s.Host, "port " + Port(db), "dir " + strconv.Quote(s.p.Directory), "daemonize yes",
		"pidfile redis.pid", "enable-debug-command yes"}
	if s.Login == "" {
		lines = append(lines, "requirepass "+strconv.Quote(Password))
	}
	text := strings.ReplaceAll(strings.Join(append(lines, config...), "\r\n"), "{etc}", s.etc(""))
	must.OK(s.t, s.account.WriteFile(s.etc("redis.conf"), []byte(text+"\n")))
}

func (s *side) startByHand(config string, args ...string) {
	s.t.Helper()
	s.run("redis-server", append([]string{config, "--daemonize", "yes", "--pidfile", "redis.pid"}, args...)...)
	s.until("Redis answers", func() error { return harness.Check(s.redis("ping") == "PONG", "it does not") })
}

func (s *side) adopt() {
	s.t.Helper()
	server := s.server()
	s.open()
	equal(s.t, "server after adoption", s.server(), server)
}

// shutDown stops the server as its operator would.
func (s *side) shutDown() {
	s.t.Helper()
	server := s.server()
	must.OK(s.t, errors.Join(server.Signal(syscall.SIGTERM), server.Wait(s.ctx)))
}

// redisDriver returns the driver with the methods that only the agent's directory store calls.
func (s *side) redisDriver() *redis.Driver { return s.driver.(*redis.Driver) }

// standbyClient connects to a server through the driver's private socket.
func (s *side) standbyClient() *RedisClient {
	client := s.Redis(db)
	client.Network, client.Address = "unix", filepath.Join(dbhost.RunDir(s.p.Directory), "redis.sock")
	s.t.Cleanup(client.Close)
	return client
}

// redis returns the reply to a command, or its error.
func (s *side) redis(args ...any) string {
	client := s.Redis(db)
	defer client.Close()
	return client.Text(s.ctx, args...)
}

func (s *side) awaitNoAOF() {
	s.t.Helper()
	s.until("the temporary append-only file is gone", func() error {
		return errors.Join(s.driver.Probe(s.ctx, s.p),
			harness.Check(!dbhost.Exists(s.path("appendonlydir")), "it exists"))
	})
	equal(s.t, "appendonly", s.redis("config", "get", "appendonly"), "[appendonly no]")
}

func TestBuiltinRedisCarriesItsConfiguration(t *testing.T) {
	a := startRedis(t, "databases 40", `rename-command FLUSHALL ""`, "unixsocket redis.sock", "user gone on nopass")
	b := newSide(t, "redis")
	a.redis("set", "far", "away")
	equal(t, "move", a.redis("move", "far", 39), "1")
	a.redis("config", "set", "maxmemory", "1gb")
	_, verify := writeTo(t, a, b)
	b.follow(a)
	a.redis("config", "set", "maxmemory-policy", "volatile-ttl")
	a.redis("acl", "deluser", "gone")
	equal(t, "setuser", a.redis("acl", "setuser", "app", "on", ">pw", `~a"pp:*`, "+get", "(~other:* +set)"), "OK")
	// Redis 7.0 adds this flag to every user that it loads from a file.
	usersOf := func(s *side) string { return strings.ReplaceAll(s.redis("acl", "list"), " sanitize-payload", "") }
	users := usersOf(a)
	b.takeOver(a)
	b.awaitNoAOF()
	for range 2 {
		equal(t, "users", usersOf(b), users)
		contains(t, b.redis("config", "get", "maxmemory*", "save"), "1073741824", "volatile-ttl", "3600 1")
		contains(t, b.redis("info", "keyspace"), "db39:keys=1")
		contains(t, b.redis("flushall"), "unknown command")
		conn, err := dial(b.ctx, b.path("redis.sock"))
		must.OK(t, err)
		must.OK(t, conn.Close())
		must.OK(t, b.driver.Close(b.ctx, b.p))
		b.open()
	}
	verify()
}

func TestBuiltinRedisWithoutFilesOrReplicationMoves(t *testing.T) {
	a, b := startRedis(t, `save ""`, `rename-command PSYNC ""`), newSide(t, "redis")
	_, verify := writeTo(t, a, b)
	offer := a.offer()
	equal(t, "warm", offer.Warm, false)
	contains(t, offer.Reason, "psync")
	b.copyFrom(a)
	verify()
	equal(t, "snapshot left behind", dbhost.Exists(b.path("dump.rdb")), false)
}

func TestBuiltinRedisStartsFromARestoredSnapshot(t *testing.T) {
	a, b := startRedis(t), newSide(t, "redis")
	a.redis("set", "key", "value")
	a.redis("save")
	must.OK(t, b.account.MakeDir(b.p.Directory))
	contains(t, fmt.Sprint(b.driver.Open(b.ctx, b.p, false)), "neither an append-only file nor a snapshot")
	must.OK(t, os.Rename(a.path("dump.rdb"), b.path("dump.rdb")))
	contains(t, fmt.Sprint(b.redisDriver().RestoreWarnings(b.p)), "gets port "+Port(db))
	b.open()
	equal(t, "key", b.redis("get", "key"), "value")
	equal(t, "appendonly", b.redis("config", "get", "appendonly"), "[appendonly yes]")
	equal(t, "warnings with a state file", len(b.redisDriver().RestoreWarnings(b.p)), 0)
}

// Redis postpones writes to its append-only file only under appendfsync everysec.
func TestBuiltinRedisStandbyPostponesNoWrite(t *testing.T) {
	a, b := startRedis(t, "appendonly yes", "appendfsync everysec"), newSide(t, "redis")
	b.follow(a)
	equal(t, "policy", b.standbyClient().Text(b.ctx, "config", "get", "appendfsync"), "[appendfsync no]")
}

func TestBuiltinRedisCopiesFilesToAnOlderDestinationUnlessItSyncsEveryWrite(t *testing.T) {
	a := startRedis(t, "appendonly yes", "appendfsync everysec")
	contains(t, a.redisDriver().OlderDestination(a.offer()), "upgrade the destination")
	a.redis("config", "set", "appendfsync", "always")
	equal(t, "reason", a.redisDriver().OlderDestination(a.offer()), "")
}

func TestBuiltinRedisFindsAPortTakenDuringTheCopy(t *testing.T) {
	a, b := startRedis(t), newSide(t, "redis")
	upstream := b.follow(a)
	var taken net.Listener
	b.until("the port is taken", func() (err error) {
		taken, err = net.Listen("tcp", b.Address(db))
		return err
	})
	defer taken.Close()
	if _, err := b.driver.Standby(t.Context(), b.p, upstream); !errors.Is(err, syscall.EADDRINUSE) {
		t.Fatalf("the source would be frozen for a standby that cannot open its port: %v", err)
	}
	must.OK(t, taken.Close())
	b.until("the standby can take over", func() error {
		_, err := b.driver.Standby(t.Context(), b.p, upstream)
		return err
	})
}

func TestBuiltinRedisPreflight(t *testing.T) {
	a, b := startRedis(t), newSide(t, "redis")
	equal(t, "blockers", b.blockers(a.offer()), "")
	// Both hosts are one machine, so the offer is edited to describe a source that differs.
	for _, c := range []struct{ field, replacement, want string }{
		{`"version":"[^"]*"`, `"version":"redis 99.2"`, "redis 99.2 is not installed"},
		{`"memory":\d+`, `"memory":1125899906842624`, "1.0 PiB of memory"},
		{`"clock":"\d+`, `"clock":"2001`, "clocks"},
		{`"user":"\w+"`, `"user":"no-such-user"`, "useradd"},
		{`"users":`, `"directives":["loadmodule /missing/json.so"],"users":`, "/missing/json.so"},
		{`"hz":"10"`, `"new-password":"hunter2"`, "new-password"},
	} {
		offer := a.offer()
		offer.Spec = regexp.MustCompile(c.field).ReplaceAll(bytes.Clone(offer.Spec), []byte(c.replacement))
		blockers := b.blockers(offer)
		contains(t, blockers, c.want)
		equal(t, "secret in "+blockers, strings.Contains(blockers, "hunter2"), false)
	}
	equal(t, "directory created", dbhost.Exists(b.p.Directory), false)

	a.redis("replicaof", a.Host, 0)
	contains(t, b.blockers(a.offer()), "REPLICAOF NO ONE")
	a.redis("replicaof", "no", "one")
	equal(t, "blockers", b.blockers(a.offer()), "")

	a.redis("config", "set", "requirepass", "rotated")
	contains(t, fmt.Sprint(a.driver.Probe(a.ctx, a.p)), "correct the password in password_file "+a.Dir)
	must.OK(t, os.WriteFile(filepath.Join(a.Dir, "password"), []byte("\ufeffrotated\r\n"), 0o600))
	must.OK(t, a.driver.Probe(a.ctx, a.p))
}
