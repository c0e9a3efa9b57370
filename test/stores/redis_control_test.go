package stores

import (
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"encoding/pem"
	"errors"
	"fmt"
	"net"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/naradctl/naradctl-plane/test/rig/harness"
	"github.com/naradctl/naradctl-plane/test/rig/must"
)

const tlsPort = "6390"

var redisConfigurations = map[string][]string{
	"defaults":  {},
	"cache":     {`save ""`, "maxmemory 64mb", "maxmemory-policy allkeys-lfu", "lazyfree-lazy-eviction yes"},
	"durable":   {`save ""`, "appendonly yes", "appendfsync always", "auto-aof-rewrite-percentage 0"},
	"plain aof": {"appendonly yes", "aof-use-rdb-preamble no", "appenddirname log", "appendfilename sessions.aof"},
	"snapshots": {"save 900 1 300 10", `dbfilename "shop 1.rdb"`, "rdbcompression no", "appendfsync always"},
	"users": {admin, "user default off", "acllog-max-len 16",
		"user app on >secret ~app:* %R~shared:* &news +@read +set (~other:* +del)", "user former off >old +@all"},
	"aclfile":          {"aclfile {etc}/users.acl", "appendonly yes"},
	"aclfile in data":  {"aclfile users.acl"},
	"renamed commands": {`rename-command FLUSHALL ""`, `rename-command SAVE ""`, "rename-command KEYS secret-keys"},
	"unix socket":      {"unixsocket redis.sock", "unixsocketperm 770", "timeout 300", "include {etc}/extra.conf"},
	"tls": {"tls-port " + tlsPort, "tls-cert-file {etc}/server.pem", "tls-key-file {etc}/server.pem",
		"tls-ca-cert-file {etc}/server.pem", "tls-auth-clients no", "tls-replication yes"},
	"tls without a CA": {"tls-port " + tlsPort, "tls-cert-file {etc}/server.pem", "tls-key-file {etc}/server.pem",
		"tls-auth-clients no"},
	"prepared for replicas": {`masterauth "up stream"`, "masteruser replicator", "replica-announce-ip 192.0.2.7",
		"repl-diskless-sync no", "repl-backlog-size 4mb", "client-output-buffer-limit replica 1gb 512mb 120",
		"replica-read-only no", "repl-diskless-load swapdb"},
	"tuned": {"databases 64", "io-threads 2", "hz 25", "notify-keyspace-events Ex", "logfile {etc}/redis.log",
		`latency-tracking-info-percentiles ""`, "hash-max-listpack-entries 16", "shutdown-on-sigterm save now"},
}

// TestBuiltinRedisEqualsAControl gives two servers the same configuration and the same commands. The one that the
// driver manages must not be distinguishable from the other, which the driver never sees.
func TestBuiltinRedisEqualsAControl(t *testing.T) {
	t.Parallel()
	for name, config := range redisConfigurations {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			a, b, control := redisHost(t, config...), redisHost(t, config...), redisHost(t, config...)
			for _, s := range []*side{a, control} {
				s.configureRedis(config...)
				s.writeOperatorFiles()
				must.OK(t, os.Chmod(s.p.Directory, 0o750|os.ModeSetgid))
				s.startByHand(s.etc("redis.conf"))
			}
			a.adopt()
			round := 0
			use := func(s *side) {
				round++
				s.useRedis(round)
				control.useRedis(round)
			}
			same := func(when string, s *side) {
				t.Helper()
				if diff := cmp.Diff(control.observe(control), s.observe(a)); diff != "" {
					t.Fatalf("%s (-control +managed):\n%s", when, diff)
				}
			}
			use(a)

			b.follow(a)
			use(a)
			equal(t, "differences", b.differences(a), "")
			a.cutover()
			a.restartDriver()
			a.open()
			must.OK(t, errors.Join(a.driver.StopReplication(a.ctx, a.p), b.driver.Close(b.ctx, b.p),
				os.RemoveAll(b.p.Directory)))
			same("after a cancelled move", a)
			for _, s := range []*side{a, control} {
				s.shutDown()
				s.startByHand(s.etc("redis.conf"))
			}
			same("after a restart from the operator's file", a)

			b.follow(a)
			use(a)
			equal(t, "differences", b.differences(a), "")
			b.takeOver(a)
			b.until("the move's files are gone", func() error {
				files := b.dataFiles()
				return errors.Join(b.driver.Probe(b.ctx, b.p),
					harness.Check(slices.Equal(files, control.dataFiles()), "there are %q", files))
			})
			same("after a move", b)

			use(b)
			must.OK(t, b.driver.Probe(b.ctx, b.p))
			b.shutDown()
			b.open()
			control.shutDown()
			control.startByHand(control.etc("redis.conf"))
			same("after a restart by the driver", b)

			use(b)
			must.OK(t, os.RemoveAll(a.p.Directory))
			a.follow(b)
			a.takeOver(b)
			must.OK(t, a.redisDriver().AwaitConfigured(a.ctx, a.p))
			same("after a release", a)
			a.shutDown()
			a.startByHand(a.path("naradctl-plane.conf"))
			control.shutDown()
			control.startByHand(control.etc("redis.conf"))
			same("after a restart of the released server", a)
		})
	}
}

func (s *side) writeOperatorFiles() {
	key := must.Get(ecdsa.GenerateKey(elliptic.P256(), rand.Reader))
	template := &x509.Certificate{NotAfter: time.Now().Add(time.Hour)}
	certificate := must.Get(x509.CreateCertificate(rand.Reader, template, template, key.Public(), key))
	users := strings.Replace(admin, "admin", "default", 1) + "\nuser app on >secret ~app:* +@all\n"
	for path, text := range map[string][]byte{
		s.etc("users.acl"): []byte(users), s.path("users.acl"): []byte(users),
		s.etc("extra.conf"): []byte("rename-command FLUSHDB \"\"\nslowlog-max-len 7\n"),
		s.etc("server.pem"): slices.Concat(pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: certificate}),
			pem.EncodeToMemory(&pem.Block{Type: "PRIVATE KEY", Bytes: must.Get(x509.MarshalPKCS8PrivateKey(key))})),
	} {
		must.OK(s.t, s.account.WriteFile(path, text))
	}
}

// useRedis writes data of each type, changes the configuration and saves it, as an application and its operator would.
func (s *side) useRedis(round int) {
	s.t.Helper()
	client := s.Redis(db)
	defer client.Close()
	key := func(name string) string { return fmt.Sprint(name, ":\x00\r\n", round) }
	_, err := client.Pipeline(s.ctx,
		[]any{"set", key("string"), "\xff\x00", "exat", 4_000_000_000}, []any{"hset", key("hash"), "field", round},
		[]any{"zadd", "scores", round, key("member")}, []any{"xadd", "events", fmt.Sprint(round, "-1"), "n", round},
		[]any{"multi"}, []any{"rpush", "list", round}, []any{"incr", "counter"}, []any{"exec"},
		[]any{"eval", "redis.call('sadd', 'set', ARGV[1]) redis.call('incr', 'counter')", 0, round},
		[]any{"function", "load", "replace",
			fmt.Sprintf("#!lua name=lib\nredis.register_function('round', function() return %d end)", round)},
		[]any{"select", 9}, []any{"set", key("elsewhere"), 1},
		[]any{"acl", "setuser", fmt.Sprint("user", round), "on", ">secret", "~mine:*", "+get"},
		[]any{"config", "set", "slowlog-log-slower-than", 20_000 + round},
		[]any{"config", "set", "client-output-buffer-limit", fmt.Sprint("pubsub ", 40<<20+round, " 0 0")},
		[]any{"config", "rewrite"})
	must.OK(s.t, err)
	if client.Text(s.ctx, "config", "get", "aclfile") != "[aclfile ]" {
		equal(s.t, "ACL SAVE", client.Text(s.ctx, "acl", "save"), "OK")
	}
}

// dataFiles lists the directories in the data directory, which only an append-only file creates.
func (s *side) dataFiles() (names []string) {
	for _, entry := range must.Get(os.ReadDir(s.p.Directory)) {
		if entry.IsDir() {
			names = append(names, entry.Name())
		}
	}
	return names
}

// observe returns what clients and operators can see of a server. first is the host on which it was first started,
// whose files stand for those that the operator keeps at the same paths on every host.
func (s *side) observe(first *side) map[string]string {
	s.t.Helper()
	client := s.Redis(db)
	defer client.Close()
	ask := func(command ...any) string {
		s.t.Helper()
		reply, err := client.Do(s.ctx, command...)
		must.OK(s.t, err)
		return fmt.Sprint(reply)
	}
	seen := map[string]string{
		"data": ask("debug", "digest"), "functions": ask("function", "list", "withcode"),
		"role": client.Info(s.ctx, "role"), "aof": client.Info(s.ctx, "aof_enabled"),
		"directories": fmt.Sprint(s.dataFiles()), "commands": ask("command", "count"),
		// Redis 7.0 adds this flag, which is the default, to every user that it loads or resets.
		"users": strings.ReplaceAll(ask("acl", "list"), " sanitize-payload", ""),
	}
	for _, name := range []string{"flushall", "flushdb", "save", "keys", "secret-keys"} {
		seen["command "+name] = fmt.Sprint(ask("command", "info", name) != "[<nil>]")
	}
	seen["permissions"] = fmt.Sprint(must.Get(os.Stat(s.p.Directory)).Mode(), s.server().Umask())
	local := strings.NewReplacer(s.p.Directory, "{data}", first.etc(""), "{etc}", s.Host, "{host}")
	for pair := range slices.Chunk(must.Get(client.Do(s.ctx, "config", "get", "*")).([]any), 2) {
		seen["setting "+pair[0].(string)] = local.Replace(pair[1].(string))
	}
	// These are the documented differences of a server that the driver has started. Its socket is a link.
	for _, name := range []string{"daemonize", "pidfile", "unixsocket"} {
		delete(seen, "setting "+name)
	}
	socket := &RedisClient{Network: "unix", Address: filepath.Join(s.p.Directory, "redis.sock"), Password: Password}
	defer socket.Close()
	seen["socket"] = fmt.Sprint(socket.Text(s.ctx, "ping") == "PONG")
	// Only the handshake matters here, not the identity of the test's own server.
	conn, err := tls.Dial("tcp", net.JoinHostPort(s.Host, tlsPort), &tls.Config{InsecureSkipVerify: true})
	if seen["tls"] = fmt.Sprint(err == nil); err == nil {
		_ = conn.Close()
	}
	return seen
}
