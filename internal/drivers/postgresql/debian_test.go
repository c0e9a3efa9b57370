package postgresql

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"github.com/naradctl/naradctl-plane/driver"
	"github.com/naradctl/naradctl-plane/internal/drivers/dbhost"
	"github.com/naradctl/naradctl-plane/test/rig/need"
)

func TestOnlyAClusterWithoutUserObjectsIsUnused(t *testing.T) {
	need.Slow(t)
	need.Programs(t, "psql")
	dir, err := os.MkdirTemp("", "pg") // the server's user must reach it, and socket paths must be short
	must := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	must(err)
	t.Cleanup(func() { must(os.RemoveAll(dir)) })
	must(os.Chmod(dir, 0o755))
	ctx, d := t.Context(), New(dbhost.Host{Address: "127.99.0.1", StateDir: t.TempDir()})
	p := driver.Partition{Name: "unused/0", Directory: filepath.Join(dir, "data")}
	must(os.Mkdir(p.Directory, 0o700))
	must(d.Open(ctx, p, true))
	t.Cleanup(func() { must(d.Close(context.Background(), p)) })
	run := func(database, statement string) {
		t.Helper()
		s, err := d.connect(ctx, p)
		must(err)
		defer s.disconnect()
		s.route.database = database
		conn, err := s.dial(ctx, s.route)
		must(err)
		defer closeConn(conn)
		_, err = conn.Exec(ctx, statement)
		must(err)
	}

	run("postgres", "analyze") // as autovacuum does
	check := func() error { return d.checkUnused(ctx, p) }
	must(check())
	for _, c := range []struct{ database, create, drop string }{
		{"postgres", "create table public.t ()", "drop table public.t"},
		{"template1", "create table public.t ()", "drop table public.t"},
		{"postgres", "create role r", "drop role r"},
		{"postgres", "create schema s", "drop schema s"},
		{"postgres", "create database d allow_connections false", "drop database d"},
		{"postgres", "create function public.f() returns int language sql as 'select 1'", "drop function public.f"},
		{"postgres", "select lo_create(7)", "select lo_unlink(7)"},
	} {
		run(c.database, c.create)
		if check() == nil {
			t.Errorf("the cluster counts as unused after %q in %s", c.create, c.database)
		}
		run(c.database, c.drop)
		must(check())
	}
}

func TestTheGuardOfADropFailsForACopyOfTheSameCluster(t *testing.T) {
	dir := t.TempDir()
	version := filepath.Join(dir, "PG_VERSION")
	if err := os.WriteFile(version, []byte("15\n"), 0o600); err != nil {
		t.Fatal(err)
	}
	guard, err := sameCluster(dir)
	run := func(line string) error { return exec.Command("sh", "-c", strings.TrimPrefix(line, "sudo ")).Run() }
	replace := fmt.Sprintf("cp -a %s %[1]s.new && mv %[1]s.new %[1]s", version)
	if err := errors.Join(err, run(guard.String()), run(replace)); err != nil {
		t.Fatal(err)
	}
	if run(guard.String()) == nil {
		t.Errorf("%q succeeds for a copy", guard)
	}
}
