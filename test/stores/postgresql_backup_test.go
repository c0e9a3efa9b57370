package stores

import (
	"bytes"
	"context"
	"net"
	"os"
	"path/filepath"
	"testing"

	"github.com/naradctl/naradctl-plane/internal/drivers/builtin"
	"github.com/naradctl/naradctl-plane/internal/drivers/dbhost"
	"github.com/naradctl/naradctl-plane/test/rig/harness"
	"github.com/naradctl/naradctl-plane/test/rig/must"
)

// damagingConn changes a word in what it reads, as a link without checksums might.
type damagingConn struct{ net.Conn }

func (c damagingConn) Read(b []byte) (int, error) {
	n, err := c.Conn.Read(b)
	copy(b, bytes.ReplaceAll(b[:n], []byte("precious"), []byte("previous")))
	return n, err
}

func TestBuiltinPostgreSQLVerifiesItsBaseBackup(t *testing.T) {
	t.Parallel()
	a, b, c := startPostgreSQL(t, "allow_in_place_tablespaces = on"), newSide(t, "postgresql"), newSide(t, "postgresql")
	a.sql("create table orders as select 'precious' as item from generate_series(1, 100)",
		"create tablespace inside location ''", "create table stock tablespace inside as select 1", "checkpoint")
	// None of these may fail the check.
	for _, name := range []string{"backup_manifest", "backup_manifest.tmp", "caf\xe9"} {
		a.write(name, "left by the operator")
	}

	from := a.upstream()
	dial := from.Dial
	from.Dial = func(ctx context.Context) (net.Conn, error) {
		conn, err := dial(ctx)
		return damagingConn{conn}, err
	}
	var failure error
	b.until("the backup has ended", func() error {
		status, err := b.driver.Standby(b.ctx, b.p, from)
		equal(t, "a damaged standby is ready", status.Ready, false)
		failure = err
		return harness.Check(err != nil, "it has not")
	})
	contains(t, failure.Error(), "manifest", "checksum mismatch", a.sql("select pg_relation_filepath('orders')"))
	status, err := b.driver.Standby(b.ctx, b.p, from)
	must.OK(t, err)
	equal(t, "the damaged standby is given up", status.Lost != "", true)

	c.follow(a)
	c.takeOver(a)
	equal(t, "rows", c.sql("select count(*) from orders, stock where item = 'precious'"), "100")
	equal(t, "a manifest is left", dbhost.Exists(c.path("backup_manifest")), false)
}

func TestBuiltinPostgreSQLNeedsItsVerifierForAWarmMove(t *testing.T) {
	t.Parallel()
	a, b := startPostgreSQL(t), newSide(t, "postgresql")
	bin := ShortDir(t)
	for _, program := range []string{"postgres", "pg_basebackup", "initdb", "pg_config"} {
		must.OK(t, os.Symlink(b.Program(program), filepath.Join(bin, program)))
	}
	partial, err := builtin.New("postgresql?systemd=false&bin="+bin, b.Host, filepath.Join(b.Dir, "notes"))
	must.OK(t, err)
	plan, err := partial.Preflight(b.ctx, b.p, a.offer())
	must.OK(t, err)
	equal(t, "warm", plan.Warm, false)
	contains(t, plan.Reason, filepath.Join(bin, "pg_verifybackup"))
}
