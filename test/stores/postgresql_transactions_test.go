package stores

import (
	"testing"

	"github.com/naradctl/naradctl-plane/test/rig/harness"
	"github.com/naradctl/naradctl-plane/test/rig/must"
)

func TestBuiltinPostgreSQLNamesTheTransactionThatKeepsAStandbyClosed(t *testing.T) {
	a, b := newPair(t, "postgresql")
	a.sql("create table rows (n int)")
	conn, err := a.PostgreSQL(a.ctx, db)
	must.OK(t, err)
	defer conn.Close(a.ctx)
	_, err = conn.Exec(a.ctx, `begin; do $$ begin for i in 1..100 loop
		begin insert into rows values (i); exception when others then null; end; end loop; end $$`)
	must.OK(t, err)
	from := a.upstream()
	b.until("the standby explains its wait", func() error {
		var status any
		status, err = b.driver.Standby(b.ctx, b.p, from)
		return harness.Check(err != nil, "%+v", status)
	})
	contains(t, err.Error(), "over 64 subtransactions")

	_, err = conn.Exec(a.ctx, "commit")
	must.OK(t, err)
	a.sql("checkpoint") // records the running transactions without the usual delay
	b.until("the standby opens", func() error {
		status, err := b.driver.Standby(b.ctx, b.p, from)
		return harness.Check(err == nil && status.Ready, "%+v, %v", status, err)
	})
}
