package stores

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"testing"

	"github.com/naradctl/naradctl-plane/internal/drivers/contract"
	"github.com/naradctl/naradctl-plane/test/rig/must"
)

// auditFiles audits the stopped server's files against a report, and returns the differences as text.
func (s *side) auditFiles(report string, omitted ...string) string {
	s.t.Helper()
	files := contract.FrozenFiles{Dir: s.p.Directory, Home: s.p.Directory, Omitted: omitted, Report: report}
	found, err := s.driver.Extras().FileAudit.Compare(s.ctx, files)
	must.OK(s.t, err)
	return fmt.Sprint(found)
}

func (s *side) report() string { return s.driver.Extras().FileAudit.Report(s.p) }

func TestBuiltinPostgreSQLFileAuditFindsTheEndOfTheWAL(t *testing.T) {
	t.Parallel()
	a, b := startPostgreSQL(t), newSide(t, "postgresql")
	a.sql("create table orders (id int, note text)", "checkpoint")
	for range 2 {
		a.sql("select pg_switch_wal()", "insert into orders select i, md5(i::text) from generate_series(1, 20000) i")
	}
	beforeLastRow := a.sql("select pg_current_wal_insert_lsn()")
	a.sql("insert into orders values (0)")
	a.crash()
	wal := filepath.Join(filepath.Dir(a.p.Directory), "wal")
	must.OK(t, errors.Join(os.Rename(a.path("pg_wal"), wal), os.Symlink("../wal", a.path("pg_wal"))))

	b.copyFrom(a)
	equal(t, "rows", b.sql("select count(*) from orders"), "40001")
	equal(t, "a position is reported", b.report() != "", true)
	equal(t, "differences", a.auditFiles(b.report(), "pg_wal"), "[]")
	contains(t, a.auditFiles(beforeLastRow, "pg_wal"), "has replayed only up to "+beforeLastRow)

	last := a.path("naradctl-plane.wal/" + b.sql("select pg_walfile_name('"+b.report()+"')"))
	must.OK(t, os.Remove(last))
	contains(t, a.auditFiles(b.report(), "pg_wal"), filepath.Base(last), "is missing or differs")
}

func TestBuiltinRedisMovesDataOfAnyName(t *testing.T) {
	t.Parallel()
	for _, config := range []string{
		"dbfilename temp-sensors.rdb", "dbfilename temp-1.rdb", "dbfilename data.pid",
		"appendonly yes\nappendfilename temp-rewriteaof-1.aof\nappenddirname log.sock",
	} {
		t.Run(config, func(t *testing.T) {
			a, b := startRedis(t, "save 3600 1", config), newSide(t, "redis")
			a.redis("set", "key", "value")
			b.copyFrom(a)
			equal(t, "value", b.redis("get", "key"), "value")
			equal(t, "a load is reported", b.report() != "", true)
			equal(t, "differences", a.auditFiles(b.report()), "[]")
			contains(t, a.auditFiles("{}"), "but the destination has loaded")

			// The patterns hold behind the fence, where the configuration cannot be read.
			want := must.Get(a.driver.Files(a.ctx, a.p, 0))
			must.OK(t, os.Rename(a.p.Directory, a.p.Directory+".away"))
			a.restartDriver()
			got := must.Get(a.driver.Files(a.ctx, a.p, 0))
			equal(t, "the same patterns", slices.Equal(got.Omitted, want.Omitted), true)
		})
	}
}
