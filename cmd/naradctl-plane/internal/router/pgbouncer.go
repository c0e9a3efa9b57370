package router

import (
	"context"
	"fmt"
	"net"
	"slices"
	"strings"
	"time"

	"github.com/jackc/pgx/v5/pgconn"
)

// pgBouncer drives the admin console. A database belongs to the partition whose endpoint it points at, so a server can
// have any number of them, under any names.
type pgBouncer struct {
	config *pgconn.Config
	conn   *pgconn.PgConn
	loaded bool // it has read the current file
}

var _ pauser = (*pgBouncer)(nil)

// NewPgBouncer returns the PgBouncer at a libpq connection string. It connects on first use.
func NewPgBouncer(connString string) (Proxy, error) {
	// The password file is searched by database name while the string is parsed.
	if !strings.Contains(connString, "://") {
		connString = "dbname=pgbouncer " + connString
	}
	config, err := pgconn.ParseConfig(connString)
	if err != nil {
		return nil, fmt.Errorf("--pgbouncer: %w; use the form 'host=/run/postgresql port=6432 user=pgbouncer'", err)
	}
	config.Database = "pgbouncer"
	return &pgBouncer{config: config}, nil
}

func (p *pgBouncer) close() {
	if p.conn != nil {
		_ = p.conn.Conn().Close() // nothing is pending
		p.conn = nil
	}
}

// query returns each row by column name, because the columns differ between versions.
func (p *pgBouncer) query(ctx context.Context, command string) (rows []map[string]string, err error) {
	if p.conn == nil {
		if p.conn, err = pgconn.ConnectConfig(ctx, p.config); err != nil {
			return nil, fmt.Errorf("connect to PgBouncer's admin console: %w", err)
		}
	}
	results, err := p.conn.Exec(ctx, command).ReadAll()
	if err != nil {
		p.close()
		return nil, fmt.Errorf("send %s to PgBouncer: %w", command, err)
	}
	for _, result := range results {
		for _, values := range result.Rows {
			row := map[string]string{}
			for i, field := range result.FieldDescriptions {
				row[field.Name] = string(values[i])
			}
			rows = append(rows, row)
		}
	}
	return rows, nil
}

func (p *pgBouncer) repoint(ctx context.Context, _ []Route, rewritten bool) error {
	if p.loaded && !rewritten {
		return nil
	}
	_, err := p.query(ctx, "RELOAD")
	p.loaded = err == nil
	return err
}

func (p *pgBouncer) backends(ctx context.Context, routes []Route) ([]backend, error) {
	partitions := map[string]string{}
	for _, r := range routes {
		partitions[r.Endpoint()] = r.partition()
	}
	rows, err := p.query(ctx, "SHOW DATABASES")
	var out []backend
	for _, row := range rows {
		out = append(out, backend{
			name:      row["name"],
			partition: partitions[net.JoinHostPort(row["host"], row["port"])],
			paused:    row["paused"] == "1",
			busy:      row["current_connections"] != "0",
		})
	}
	return out, err
}

// pause sends PAUSE, and polls until the database is paused. It does not read the reply, which comes only once all
// server connections are released: never, in a session pool. PAUSE gets its own connection, and outlasts it.
func (p *pgBouncer) pause(ctx context.Context, name string) error {
	conn, err := pgconn.ConnectConfig(ctx, p.config)
	if err != nil {
		return fmt.Errorf("connect to PgBouncer's admin console: %w", err)
	}
	defer conn.Conn().Close()
	conn.Exec(ctx, "PAUSE "+quote(name))
	for {
		backends, err := p.backends(ctx, nil)
		if err != nil {
			return fmt.Errorf("confirm PAUSE (is the user in admin_users?): %w", err)
		}
		if !slices.ContainsFunc(backends, func(b backend) bool { return b.name == name && !b.paused }) {
			return nil
		}
		time.Sleep(2 * time.Millisecond)
	}
}

func (p *pgBouncer) resume(ctx context.Context, name string) error {
	_, err := p.query(ctx, "RESUME "+quote(name))
	return err
}

func quote(name string) string { return `"` + strings.ReplaceAll(name, `"`, `""`) + `"` }
