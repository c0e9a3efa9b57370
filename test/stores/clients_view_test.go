package stores

import (
	"fmt"
	"os"
	"strconv"
	"strings"
	"testing"

	"github.com/jackc/pgx/v5"

	"github.com/naradctl/naradctl-plane/driver"
	"github.com/naradctl/naradctl-plane/test/rig/harness"
	"github.com/naradctl/naradctl-plane/test/rig/must"
)

// notes returns the destination's notes for a move to s.
func (s *side) notes(offer driver.Offer) string {
	s.t.Helper()
	plan, err := s.driver.Preflight(s.ctx, s.p, offer)
	must.OK(s.t, err)
	return strings.Join(plan.Notes, "\n")
}

// announcesCertificate checks the notes before and after replace, which stands in for another host's files.
func announcesCertificate(a, b *side, setting string, replace func()) {
	a.t.Helper()
	offer := a.offer()
	equal(a.t, "a warning about equal files", strings.Contains(b.notes(offer), "warning"), false)
	replace()
	contains(a.t, b.notes(offer), "warning: clients will get another certificate", setting)
}

func TestBuiltinPostgreSQLAnnouncesAnotherCertificate(t *testing.T) {
	t.Parallel()
	install := func(s *side) string {
		writeCertificate(s)
		must.OK(t, os.RemoveAll(s.Dir+"/tls"))
		must.OK(t, os.Rename(s.path("tls"), s.Dir+"/tls"))
		return ""
	}
	a := pgConfiguration{
		settings: []string{"ssl = on", "ssl_cert_file = '$HOST/tls/server.crt'", "ssl_key_file = '../tls/server.key'"},
		prepare:  install,
	}.start(t)
	a.open()
	announcesCertificate(a, newSide(t, "postgresql"), "ssl_cert_file", func() { install(a) })
}

func TestBuiltinRedisAnnouncesAnotherCertificate(t *testing.T) {
	t.Parallel()
	a := redisHost(t)
	a.configureRedis(redisConfigurations["tls"]...)
	a.writeOperatorFiles()
	a.startByHand(a.etc("redis.conf"))
	a.adopt()
	announcesCertificate(a, redisHost(t), "tls-cert-file", a.writeOperatorFiles)
}

// awaitRefusal probes until the driver's reason for refused clients contains want. An empty want awaits no reason.
func (s *side) awaitRefusal(want string) {
	s.t.Helper()
	s.until("the refusal is "+strconv.Quote(want), func() error {
		if err := s.driver.Probe(s.ctx, s.p); err != nil {
			return err
		}
		got := s.driver.Extras().Refusal(s.p.Directory)
		return harness.Check((got == nil) == (want == "") && strings.Contains(fmt.Sprint(got), want), "it is %v", got)
	})
}

func TestBuiltinPostgreSQLReportsExhaustedConnections(t *testing.T) {
	t.Parallel()
	a := startPostgreSQL(t, "max_connections = 7", "superuser_reserved_connections = 4")
	a.sql("create role app login", "create database shop connection limit 1")
	var clients []*pgx.Conn
	connect := func(database string) error {
		conn, err := pgx.Connect(a.ctx, "postgres://app@"+a.Address(db)+"/"+database+"?sslmode=disable")
		if err == nil {
			clients = append(clients, conn)
			t.Cleanup(func() { _ = conn.Close(a.ctx) })
		}
		return err
	}
	for _, database := range []string{"shop", "postgres", "postgres"} {
		a.until("a client is admitted", func() error { return connect(database) })
	}
	contains(t, fmt.Sprint(connect("postgres")), "reserved")
	a.awaitRefusal("all 3 connections for ordinary roles")
	a.awaitRefusal("database shop has reached its limit")
	must.OK(t, clients[0].Close(a.ctx))
	a.awaitRefusal("")
}

func TestBuiltinRedisReportsRefusedWrites(t *testing.T) {
	a := startRedis(t, "appendonly yes")
	for _, c := range []struct {
		begin, end []any
		want       string
	}{
		{[]any{"config", "set", "maxmemory", 1}, []any{"config", "set", "maxmemory", 0}, "maxmemory"},
		{[]any{"config", "set", "min-replicas-to-write", 1}, []any{"config", "set", "min-replicas-to-write", 0},
			"too few replicas"},
		{[]any{"client", "pause", 600_000, "write"}, []any{"client", "unpause"}, "CLIENT UNPAUSE"},
	} {
		equal(t, "begin", a.redis(c.begin...), "OK")
		a.awaitRefusal(c.want)
		equal(t, "end", a.redis(c.end...), "OK")
	}
	a.awaitRefusal("")
	contains(t, a.redis("info", "persistence"), "rdb_changes_since_last_save:0\r")
	equal(t, "keys", a.redis("dbsize"), "0")
}
