package cluster_test

import (
	"fmt"
	"path/filepath"
	"syscall"
	"testing"

	"github.com/naradctl/naradctl-plane/internal/faults"
	"github.com/naradctl/naradctl-plane/test/rig/harness"
	"github.com/naradctl/naradctl-plane/test/stores"
)

// consumers is a database that moves between two nodes, with a physical standby and a logical subscriber outside the
// cluster. The database also subscribes to a table of that subscriber.
type consumers struct {
	e                   *env
	hosts               [2]*stores.Builtin
	owner               int
	standby, subscriber *stores.Builtin
	load                *notes
}

func consumerDir(host *stores.Builtin) string { return filepath.Join(host.Dir, "server") }

func (c *consumers) query(host *stores.Builtin, statements ...string) (value string, err error) {
	conn, err := host.PostgreSQL(c.e.ctx, "db/0")
	if err != nil {
		return "", err
	}
	defer conn.Close(c.e.ctx)
	for _, statement := range statements {
		results, err := conn.PgConn().Exec(c.e.ctx, statement).ReadAll()
		if err != nil {
			return "", fmt.Errorf("%s: %w", statement, err)
		}
		if rows := results[0].Rows; len(rows) > 0 {
			value = string(rows[0][0])
		}
	}
	return value, nil
}

func (c *consumers) sql(host *stores.Builtin, statements ...string) {
	c.e.Helper()
	c.e.must2(c.query(host, statements...))
}

func startConsumers(t *testing.T) *consumers {
	e, a, b := databases(t, "postgresql", "db")
	c := &consumers{e: e, hosts: [2]*stores.Builtin{a, b}}
	for _, host := range []**stores.Builtin{&c.standby, &c.subscriber} {
		var err error
		*host, err = stores.NewBuiltin("postgresql", stores.ShortDir(e))
		e.must(err)
		e.Cleanup(func() { e.must((*host).Stop()) })
	}
	// Without keys, a change that is applied twice leaves an extra row.
	for _, host := range []*stores.Builtin{a, c.subscriber} {
		e.must(host.StartPublisher(e.ctx, consumerDir(host), "db/0", "hot_standby_feedback = on"))
		c.sql(host, "create table notes (n int)", "create table replies (n int)")
	}
	c.sql(a, "create publication notes for table notes")
	c.sql(c.subscriber, "create publication replies for table replies",
		"create subscription notes connection '"+a.Conninfo("db/0")+"' publication notes with (copy_data = false)")
	c.sql(a, "create subscription replies connection '"+c.subscriber.Conninfo("db/0")+
		"' publication replies with (copy_data = false)")
	// Each note is answered, so that the database applies changes throughout its moves.
	c.sql(c.subscriber, `create function reply() returns trigger language plpgsql as
		'begin insert into public.replies values (new.n); return null; end'`,
		"create trigger reply after insert on notes for each row execute function reply()",
		"alter table notes enable always trigger reply")

	account, err := c.standby.Account()
	e.must(err)
	e.must(account.MakeDir(consumerDir(c.standby)))
	e.must2(account.Run(e.ctx, a.Program("pg_basebackup"), "-d", a.Conninfo("db/0"), "-D", consumerDir(c.standby),
		"--checkpoint=fast", "--no-sync", "-R", "-C", "-S", "standby"))
	e.must(c.standby.Control(e.ctx, consumerDir(c.standby), "start", "-o", "-h "+c.standby.Host))

	e.does("store", "adopt", "db", "--store", "db", "--node", "node-1", "--dir", consumerDir(a))
	e.moved("db", 0, "node-1")
	c.load = e.notes([]string{"db/0"}, a, b)
	return c
}

// pointAt runs the commands of the guide.
func (c *consumers) pointAt(conninfo string) {
	c.e.Helper()
	c.sql(c.subscriber, "alter subscription notes connection '"+conninfo+"'")
	c.sql(c.standby, "alter system set primary_conninfo = '"+conninfo+"'", "select pg_reload_conf()")
}

// move moves the database to the other node. Its argument arms a fault, and returns what follows the move's start.
func (c *consumers) move(fault func(from, to string) (during func())) {
	c.e.Helper()
	from, to := fmt.Sprint("node-", 1+c.owner), fmt.Sprint("node-", 2-c.owner)
	c.load.more()
	during := fault(from, to)
	c.e.begin("db", 0, to)
	during()
	c.e.moved("db", 0, to)
	c.owner = 1 - c.owner
	c.load.more()
}

func (c *consumers) noFault(_, _ string) func() { return func() {} }

func (c *consumers) killAgents(from, to string) func() {
	frozen, flipped := c.e.arm(from, faults.HandoffFrozen, "kill", 0), c.e.arm(to, faults.MoveFlipped, "kill", 0)
	return func() {
		c.e.diesAt(from, frozen)
		c.e.diesAt(to, flipped)
	}
}

// killServer kills the database on a host just before the freeze, and crashes the subscriber.
func (c *consumers) killServer(host *stores.Builtin) func(from, to string) func() {
	return func(_, to string) func() {
		converged := c.e.arm(to, faults.MoveConverged, "block", 0)
		return func() {
			c.e.struck(converged)
			servers, err := host.Servers()
			c.e.must(err)
			for _, server := range servers {
				c.e.must(server.Signal(syscall.SIGKILL))
			}
			c.e.must(c.subscriber.Control(c.e.ctx, consumerDir(c.subscriber), "restart", "-m", "immediate"))
			c.e.must(harness.DisarmFaults(c.e.ctx, c.e.cluster.Process(to)))
		}
	}
}

// run moves the database repeatedly, and checks that all three servers end with the same rows.
func (c *consumers) run(moves int) {
	for i := range moves {
		switch i % 5 {
		case 0:
			c.move(c.killServer(c.hosts[1-c.owner]))
		case 1:
			// The consumers miss this move and the next one, and so fall two timelines behind.
			c.move(c.killAgents)
			c.pointAt("host=/nonexistent")
			c.sql(c.hosts[c.owner], "select pg_switch_wal()", "checkpoint")
			continue
		case 3:
			c.move(c.killServer(c.hosts[c.owner]))
		default:
			c.move(c.noFault)
		}
		c.pointAt(c.hosts[c.owner].Conninfo("db/0"))
		c.e.until("the consumers are connected", func() error {
			active, err := c.query(c.hosts[c.owner], "select count(*) from pg_replication_slots where active")
			return harness.Check(err == nil && active == "2", "%s are: %v", active, err)
		})
	}
	c.load.kept()
	const rows = "select count(*) || ' ' || md5(string_agg(n::text, ',' order by n)) from "
	want, err := c.query(c.hosts[c.owner], rows+"notes")
	c.e.must(err)
	for _, host := range []*stores.Builtin{c.subscriber, c.hosts[c.owner], c.standby} {
		for _, table := range []string{"notes", "replies"} {
			c.e.until(table+" is complete on "+host.Host, func() error {
				got, err := c.query(host, rows+table)
				return harness.Check(err == nil && got == want, "it has %s, not %s: %v", got, want, err)
			})
		}
	}
	// Only a promotion starts a timeline, so each move was warm.
	timeline, err := c.query(c.hosts[c.owner], "select left(pg_walfile_name(pg_current_wal_lsn()), 8)")
	c.e.must(err)
	if timeline != fmt.Sprintf("%08X", 1+moves) {
		c.e.Errorf("the timeline is %s after %d moves", timeline, moves)
	}
}

func TestBuiltinPostgreSQLConsumersFollowMoves(t *testing.T) {
	t.Parallel()
	startConsumers(t).run(3)
}
