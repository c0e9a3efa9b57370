package planted

import (
	"context"
	"errors"
	"fmt"
	"path/filepath"
	"strings"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/naradctl/naradctl-plane/test/rig/harness"
	"github.com/naradctl/naradctl-plane/test/stores"
)

// database is a kind of server, as the clients of a warmScenario see it.
type database interface {
	// kind names the built-in driver, and server the program.
	kind() string
	server() string
	// connect connects to the partition's server on a host.
	connect(ctx context.Context, host *stores.Builtin) (session, error)
	// open starts a server on a data directory without the driver, and connects to it. The server ends with the run.
	open(r *run, host *stores.Builtin, dir string) (session, error)
}

// session is a client's connection to a table of keys and values.
type session interface {
	// prepare creates the table.
	prepare(ctx context.Context) error
	put(ctx context.Context, rows map[string]string) error
	// checkpoint makes the rows so far part of the next initial copy, instead of the changes that follow it.
	checkpoint(ctx context.Context) error
	dump(ctx context.Context) (map[string]string, error)
	close()
}

// openTimeout is how long a server may take to start on a kept copy.
const openTimeout = 30 * time.Second

// runServer runs a host's server program on dir, and calls connect until it succeeds.
func runServer(r *run, host *stores.Builtin, db database, dir string, connect func() error, args ...string) error {
	account, err := host.Account()
	if err != nil {
		return err
	}
	ctx, cancel := context.WithTimeout(r.ctx, openTimeout)
	defer cancel()
	ended := make(chan struct{})
	go func() {
		defer close(ended)
		defer cancel()
		out, err := account.Run(r.ctx, host.Program(db.server()), args...)
		r.Logf("the server on %s has ended: %v %.200s", dir, err, out)
	}()
	r.Cleanup(func() {
		must(r.T, (&stores.Builtin{Kind: db.kind(), Dir: dir}).Stop())
		<-ended
	})
	return harness.Poll(ctx, "a server starts on the copy", connect)
}

type postgreSQL struct{}

func (postgreSQL) kind() string   { return "postgresql" }
func (postgreSQL) server() string { return "postgres" }

func (postgreSQL) connect(ctx context.Context, host *stores.Builtin) (session, error) {
	conn, err := host.PostgreSQL(ctx, partition)
	return postgresSession{conn}, err
}

func (db postgreSQL) open(r *run, host *stores.Builtin, dir string) (session, error) {
	config, err := pgx.ParseConfig("user=postgres port=5432 host=" + dir)
	if err != nil {
		return nil, err
	}
	account, err := host.Account()
	rules := filepath.Join(dir, "pg_hba.conf")
	if err = errors.Join(err, account.WriteFile(rules, []byte("local all postgres trust\n"))); err != nil {
		return nil, err
	}
	var conn *pgx.Conn
	err = runServer(r, host, db, dir, func() (err error) { conn, err = pgx.ConnectConfig(r.ctx, config); return err },
		"-D", dir, "-k", dir, "-h", "", "-p", "5432", "-c", "hba_file="+rules)
	return postgresSession{conn}, err
}

type postgresSession struct{ conn *pgx.Conn }

func (s postgresSession) exec(ctx context.Context, statement string) error {
	_, err := s.conn.Exec(ctx, statement)
	return err
}

func (s postgresSession) prepare(ctx context.Context) error {
	// Plain storage keeps the values in the table's own file, uncompressed.
	return s.exec(ctx, "create table ledger (key text, value text); alter table ledger alter value set storage plain")
}

func (s postgresSession) put(ctx context.Context, rows map[string]string) error {
	var values []string
	for key, value := range rows {
		values = append(values, fmt.Sprintf("('%s', '%s')", key, value))
	}
	return s.exec(ctx, "insert into ledger values "+strings.Join(values, ", "))
}

func (s postgresSession) checkpoint(ctx context.Context) error { return s.exec(ctx, "checkpoint") }

func (s postgresSession) dump(ctx context.Context) (map[string]string, error) {
	rows, _ := s.conn.Query(ctx, "select key, value from ledger") // ForEachRow returns the error
	found := map[string]string{}
	var key, value string
	_, err := pgx.ForEachRow(rows, []any{&key, &value}, func() error {
		found[key] += value // so that a repeated row differs
		return nil
	})
	return found, err
}

func (s postgresSession) close() { _ = s.conn.Close(context.Background()) } // the server may be gone

// redis keeps its data in an append-only file, unless snapshots is set.
type redis struct{ snapshots bool }

func (redis) kind() string   { return "redis" }
func (redis) server() string { return "redis-server" }

func (redis) connect(ctx context.Context, host *stores.Builtin) (session, error) {
	return connectRedis(ctx, host.Redis(partition))
}

func connectRedis(ctx context.Context, client *stores.RedisClient) (session, error) {
	_, err := client.Do(ctx, "dbsize")
	if err != nil {
		client.Close()
	}
	return redisSession{client}, err
}

func (db redis) open(r *run, host *stores.Builtin, dir string) (conn session, err error) {
	socket := filepath.Join(dir, "copy.sock")
	connect := func() (err error) {
		conn, err = connectRedis(r.ctx, &stores.RedisClient{Network: "unix", Address: socket})
		return err
	}
	appendOnly := map[bool]string{false: "yes", true: "no"}[db.snapshots]
	err = runServer(r, host, db, dir, connect,
		"--dir", dir, "--port", "0", "--unixsocket", socket, "--appendonly", appendOnly, "--loglevel", "warning")
	return conn, err
}

type redisSession struct{ client *stores.RedisClient }

// prepare leaves the compression of the initial copy to the agents.
func (s redisSession) prepare(ctx context.Context) error {
	_, err := s.client.Do(ctx, "config", "set", "rdbcompression", "no")
	return err
}

func (s redisSession) put(ctx context.Context, rows map[string]string) error {
	command := []any{"mset"}
	for key, value := range rows {
		command = append(command, key, value)
	}
	_, err := s.client.Do(ctx, command...)
	return err
}

func (redisSession) checkpoint(context.Context) error { return nil } // the initial copy is a new snapshot

func (s redisSession) dump(ctx context.Context) (map[string]string, error) {
	reply, err := s.client.Do(ctx, "keys", "*")
	keys, _ := reply.([]any)
	if err != nil || len(keys) == 0 {
		return nil, err
	}
	if reply, err = s.client.Do(ctx, append([]any{"mget"}, keys...)...); err != nil {
		return nil, err
	}
	found := map[string]string{}
	for i, value := range reply.([]any) {
		found[keys[i].(string)] = fmt.Sprint(value)
	}
	return found, nil
}

func (s redisSession) close() { s.client.Close() }
