package stores

import (
	"bytes"
	"context"
	"fmt"
	"net"
	"os"
	"path/filepath"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
	"github.com/jackc/pgx/v5"

	"github.com/naradctl/naradctl-plane/driver"
	"github.com/naradctl/naradctl-plane/internal/drivers/dbhost"
	pgdriver "github.com/naradctl/naradctl-plane/internal/drivers/postgresql"
	"github.com/naradctl/naradctl-plane/test/rig/harness"
	"github.com/naradctl/naradctl-plane/test/rig/mounts"
	"github.com/naradctl/naradctl-plane/test/rig/must"
)

// startPublisher returns an adopted server with the table "orders", and a host to move it to.
func startPublisher(t *testing.T, settings ...string) (a, b *side) {
	t.Helper()
	t.Parallel()
	a, b = newSide(t, "postgresql"), newSide(t, "postgresql")
	must.OK(t, a.StartPublisher(a.ctx, a.p.Directory, db, settings...))
	a.open()
	a.sql("create table orders (id serial, note text)")
	return a, b
}

func (s *side) atLeastVersion(major int) bool {
	return s.sql(fmt.Sprint("select current_setting('server_version_num')::int >= ", major*10000)) == "t"
}

func (s *side) awaitSQL(query string) {
	s.t.Helper()
	s.until(query, func() error { return harness.Check(s.sql(query) == "t", "it is false") })
}

// session returns a connection that has run a statement and stays open.
func (s *side) session(statement string) *pgx.Conn {
	s.t.Helper()
	conn, err := s.PostgreSQL(s.ctx, db)
	must.OK(s.t, err)
	s.t.Cleanup(func() { _ = conn.Close(context.Background()) })
	s.execute(conn, statement)
	return conn
}

func (s *side) execute(conn *pgx.Conn, statement string) {
	s.t.Helper()
	_, err := conn.Exec(s.ctx, statement)
	must.OK(s.t, err)
}

// writeSegments writes a row in each of n WAL segments.
func (s *side) writeSegments(n int) {
	s.t.Helper()
	for range n {
		s.sql("insert into orders (note) values ('a segment')", "select pg_switch_wal()")
	}
}

func createLogical(name string) string {
	return fmt.Sprintf("select pg_create_logical_replication_slot('%s', 'test_decoding')", name)
}

func consume(name string) string {
	return fmt.Sprintf("select count(*) from pg_logical_slot_get_changes('%s', null, null)", name)
}

// createInterleaved creates a slot that restarts where a transaction was running, and that has yet to deliver another
// one which overlapped it. Decoding skips that one unless it finds the snapshot that was saved at the restart position.
func (s *side) createInterleaved(name string) {
	s.t.Helper()
	s.sql(createLogical(name))
	first := s.session("begin; insert into orders (note) values ('first')")
	s.sql("checkpoint")
	second := s.session("begin; insert into orders (note) values ('overlaps " + name + "')")
	s.execute(first, "commit")
	s.sql("checkpoint", consume(name), "insert into orders (note) values ('between')", consume(name))
	s.execute(second, "commit")
	s.sql("vacuum full pg_class", "alter table orders add column "+name+" int", "insert into orders default values")
	s.writeSegments(2)
}

// slotReport describes each persistent slot as its consumer would find it.
func (s *side) slotReport() string {
	s.t.Helper()
	return s.sql(`select string_agg(concat_ws(' ', slot_name, plugin, database, two_phase, to_jsonb(s)->>'failover',
		case when wal_status = 'lost' then 'lost'
		when slot_type = 'physical' then restart_lsn || ' ' || exists(select from pg_ls_waldir()
			where name ~ (substr(pg_walfile_name(restart_lsn + 1), 9) || '$'))
		when database <> current_database() then confirmed_flush_lsn::text
		else (select string_agg(lsn || ' ' || data, e'\n') from pg_logical_slot_peek_changes(slot_name, null, null,
			'skip-empty-xacts', 'on')) end), e'\n' order by slot_name)
		from pg_replication_slots s where not temporary`)
}

// awaitStandby polls the standby until it has caught up and a condition holds.
func (s *side) awaitStandby(source *side, from driver.Upstream, what string, condition func() bool) {
	s.t.Helper()
	position, err := source.driver.Position(s.ctx, source.p)
	must.OK(s.t, err)
	s.until(what, func() error {
		status, err := s.driver.Standby(s.ctx, s.p, from)
		must.OK(s.t, err)
		equal(s.t, "lost", status.Lost, "")
		return harness.Check(status.Ready && status.Position >= position && condition(), "%+v", status)
	})
}

func (s *side) hasSlot(name string) bool {
	return dbhost.Exists(s.path("pg_replslot/" + name + "/state"))
}

func (s *side) limitFinalAdvance(limit time.Duration) {
	s.driver.(*pgdriver.Driver).FinalAdvanceTime = limit
}

func TestBuiltinPostgreSQLCarriesSlots(t *testing.T) {
	archive := ShortDir(t)
	must.OK(t, os.Chmod(archive, 0o777))
	a, b := startPublisher(t, "max_replication_slots = 20", "max_prepared_transactions = 2", "autovacuum = off",
		"archive_mode = on", fmt.Sprintf("archive_command = 'test ! -f %s/%%f && cp %%p %[1]s/%%f'", archive))
	// The copies reach exactly the source's positions only if their last advance finishes, however busy the machine is.
	a.limitFinalAdvance(time.Minute)
	b.limitFinalAdvance(time.Minute)
	a.sql(createLogical("lost"), "select pg_create_physical_replication_slot('lost_physical', true)",
		"alter system set max_slot_wal_keep_size = '1MB'", "select pg_reload_conf()")
	a.until("the slots are invalid", func() error {
		a.writeSegments(2)
		lost := a.sql("checkpoint", "select count(*) from pg_replication_slots where wal_status = 'lost'")
		return harness.Check(lost == "2", "%s are", lost)
	})
	a.sql("alter system reset max_slot_wal_keep_size", "select pg_reload_conf()", "create database other")
	a.awaitSQL("select current_setting('max_slot_wal_keep_size') = '-1'")
	a.sql(createLogical("far_behind"), createLogical("consumed"), createLogical("dropped"), createLogical("rewound"),
		"select pg_create_physical_replication_slot('unused')",
		"select pg_create_physical_replication_slot('reserved', true)",
		"select pg_create_physical_replication_slot('streaming', true)",
		"select pg_create_logical_replication_slot('two_phase', 'test_decoding', false, true)")
	if a.atLeastVersion(17) {
		a.sql("select pg_create_logical_replication_slot('failover', 'test_decoding', false, false, true)")
	}
	inOther := func(statement string) { a.run("psql", "-X", a.Conninfo(db)+" dbname=other", "-c", statement) }
	inOther(createLogical("elsewhere"))
	a.session("select pg_create_physical_replication_slot('temporary', true, true)")
	a.writeSegments(5)
	a.sql(consume("rewound"), "vacuum full pg_class")
	contains(t, strings.Join(a.offer().Notes, "\n"), "far_behind", "unused")

	// Slots are created, dropped and consumed while the standby runs, and while it is down.
	from := b.follow(a)
	a.sql("select pg_drop_replication_slot('dropped')")
	b.awaitStandby(a, from, "the copy is dropped", func() bool { return !b.hasSlot("dropped") })
	a.createInterleaved("during")
	b.awaitStandby(a, from, "the new slot is copied", func() bool { return b.hasSlot("during") })
	b.crash()
	a.sql(consume("consumed"), "vacuum pg_class, pg_attribute", "checkpoint")
	b.awaitStandby(a, from, "the standby has restarted", func() bool { return true })

	// The destination learns of these changes only from the cutover.
	a.createInterleaved("last_moment")
	inOther(consume("elsewhere"))
	a.sql("begin", "insert into orders (note) values ('prepared')", "prepare transaction 'order'", consume("two_phase"))
	a.sql("select pg_drop_replication_slot('rewound')",
		"select pg_copy_logical_replication_slot('far_behind', 'rewound')",
		"select pg_replication_slot_advance('streaming', pg_current_wal_flush_lsn())", consume("consumed"),
		"insert into orders (note) values ('unconsumed')")
	want := a.slotReport()
	contains(t, want, "overlaps during", "overlaps last_moment", "lost_physical f")
	b.takeOver(a)
	equal(t, "difference of the slots after the move (-want +got)", cmp.Diff(want, b.slotReport()), "")
	equal(t, "temporary slots", b.sql("select count(*) from pg_replication_slots where temporary"), "0")
	b.awaitSQL("select current_setting('wal_keep_size') = '0'")

	// On the way back the slots' WAL spans two timelines. Advancing suffices, so the standby keeps running.
	must.OK(t, os.RemoveAll(a.p.Directory))
	a.follow(b)
	standby := a.server()
	b.sql("commit prepared 'order'", "select pg_drop_replication_slot('rewound')", "checkpoint", consume("consumed"),
		"insert into orders (note) values ('unconsumed')")
	want = b.slotReport()
	contains(t, want, "COMMIT PREPARED 'order'")
	a.takeOver(b)
	equal(t, "server", a.server(), standby)
	equal(t, "difference of the slots after the move back (-want +got)", cmp.Diff(want, a.slotReport()), "")
	equal(t, "the older history file", dbhost.Exists(a.path("pg_wal/00000002.history")), true)

	// The WAL that was copied for the slots is not archived a second time.
	a.sql("checkpoint")
	a.writeSegments(1)
	a.awaitSQL("select not exists(select from pg_ls_archive_statusdir() where name like '%.ready')")
	equal(t, "failures of the archiver", a.sql("select failed_count from pg_stat_archiver"), "0")
}

func TestBuiltinPostgreSQLSlotsLoseNothingIfTheLastAdvanceTimesOut(t *testing.T) {
	a, b := startPublisher(t, "autovacuum = off")
	b.limitFinalAdvance(0)
	a.sql(createLogical("cdc"), "select pg_create_physical_replication_slot('backup', true)")
	b.follow(a)
	a.sql("insert into orders (note) values ('consumed')", consume("cdc"))
	position := a.sql("select end_lsn from pg_replication_slot_advance('backup', pg_current_wal_flush_lsn())")
	a.sql("insert into orders (note) values ('unconsumed')")
	want := a.slotReport()
	b.takeOver(a)
	contains(t, b.slotReport(), want[strings.Index(want, "BEGIN"):])
	equal(t, "the physical slot retains its WAL", b.sql("select wal_status = 'reserved' and restart_lsn <= '"+position+
		"' from pg_replication_slots where slot_name = 'backup'"), "t")
}

// Decoding one slot saves snapshots that a later one can use. So there are no others, and the later one is read first.
func TestBuiltinPostgreSQLNewSlotsKeepOverlappingTransactions(t *testing.T) {
	a, b := startPublisher(t)
	from := b.follow(a)
	a.createInterleaved("during")
	b.awaitStandby(a, from, "the new slot is copied", func() bool { return b.hasSlot("during") })
	a.createInterleaved("last_moment")
	b.takeOver(a)
	for _, name := range []string{"last_moment", "during"} {
		changes := b.sql("select string_agg(data, ' ') from pg_logical_slot_peek_changes('" + name + "', null, null)")
		if !strings.Contains(changes, "overlaps "+name) {
			t.Errorf("slot %s has skipped a transaction: %s", name, changes)
		}
	}
}

// A proven standby that crashes has only its files, and the source has removed catalog rows that it no longer needed.
func TestBuiltinPostgreSQLProvenSlotsSurviveACrash(t *testing.T) {
	a, b := startPublisher(t, "autovacuum = off")
	a.sql(createLogical("cdc"), "create table gone as select 1 as id")
	b.follow(a)
	if a.atLeastVersion(16) {
		a.awaitSQL("select exists(select from pg_replication_slots where temporary and catalog_xmin is not null)")
	}
	a.sql("drop table gone", "checkpoint", consume("cdc"), "checkpoint", consume("cdc"),
		"vacuum pg_class, pg_attribute", "insert into orders (note) values ('unconsumed')")
	want := a.slotReport()
	final := a.cutover()
	must.OK(t, b.driver.Prove(b.ctx, b.p, final))
	b.crash()
	b.restartDriver()
	b.open()
	contains(t, b.slotReport(), want[strings.Index(want, "BEGIN"):])
}

func TestBuiltinPostgreSQLCopiesFilesIfSlotsCannotFollow(t *testing.T) {
	a, b := startPublisher(t, "max_replication_slots = 2")
	a.sql(createLogical("first"))
	older := a.driver.(interface{ OlderDestination(driver.Offer) string })
	contains(t, older.OlderDestination(a.offer()), "slot first would be lost")
	a.sql(createLogical("second"), "insert into orders (note) values ('unconsumed')")
	contains(t, a.offer().Reason, "max_replication_slots")
	want := a.slotReport()
	b.copyFrom(a)
	equal(t, "slots after a file move", b.slotReport(), want)
}

// heldBackup is a replication stream that delivers a base backup only once release is closed.
type heldBackup struct {
	net.Conn
	release  <-chan struct{}
	backups  *atomic.Int32
	isBackup atomic.Bool
	received int
}

func (c *heldBackup) Write(b []byte) (int, error) {
	if bytes.Contains(b, []byte("BASE_BACKUP")) {
		c.isBackup.Store(true)
		c.backups.Add(1)
	}
	return c.Conn.Write(b)
}

func (c *heldBackup) Read(b []byte) (int, error) {
	if c.isBackup.Load() && c.received > 1<<20 {
		<-c.release
	}
	n, err := c.Conn.Read(b)
	c.received += n
	return n, err
}

const (
	moveSlot    = "select slot_name from pg_replication_slots"
	retainedWAL = "(select pg_current_wal_flush_lsn() - restart_lsn from pg_replication_slots)"
)

func TestBuiltinPostgreSQLSlotFollowsTheBaseBackup(t *testing.T) {
	a, b := startPublisher(t, "max_slot_wal_keep_size = 8MB")
	a.writeSegments(10) // the last checkpoint is older than the limit
	from := a.upstream()
	slot := a.sql(moveSlot)
	held, release := context.WithCancel(t.Context())
	defer release()
	var backups atomic.Int32
	dial := from.Dial
	from.Dial = func(ctx context.Context) (net.Conn, error) {
		conn, err := dial(ctx)
		return &heldBackup{Conn: conn, release: held.Done(), backups: &backups}, err
	}
	_, err := b.driver.Standby(b.ctx, b.p, from)
	must.OK(t, err)
	a.awaitSQL("select exists(select from pg_stat_replication where state = 'streaming')")
	for range 3 {
		a.writeSegments(3)
		a.awaitSQL("select " + retainedWAL + " < 3e6")
		a.sql("checkpoint")
	}
	release()
	b.awaitStandby(a, from, "the standby has caught up", func() bool { return true })
	equal(t, "slot", a.sql(moveSlot), slot)
	equal(t, "base backups", backups.Load(), 1)

	a.sql("select pg_terminate_backend(active_pid) from pg_replication_slots")
	a.awaitSQL("select exists(" + moveSlot + " where slot_name <> '" + slot + "')")
}

// A move can wait for hours, with a standby that is stalled or gone.
func TestBuiltinPostgreSQLSlotCannotFillTheDisk(t *testing.T) {
	a, _ := startPublisher(t)
	const diskMiB = 24
	wal := filepath.Join(mounts.NewSmall(t, diskMiB<<20).Dir, "wal")
	for dir := filepath.Dir(wal); strings.HasPrefix(dir, os.TempDir()+"/"); dir = filepath.Dir(dir) {
		must.OK(t, os.Chmod(dir, 0o755))
	}
	a.sql("checkpoint")
	must.OK(t, a.driver.Close(a.ctx, a.p))
	_, err := dbhost.Self().Run(a.ctx, "mv", a.path("pg_wal"), wal)
	must.OK(t, err)
	must.OK(t, os.Symlink(wal, a.path("pg_wal")))
	a.open()
	defer func() { must.OK(t, a.driver.Close(a.ctx, a.p)) }()
	a.upstream()
	for range diskMiB / 3 {
		a.writeSegments(4)
		a.awaitSQL(fmt.Sprintf("select %s <= %d", retainedWAL, diskMiB<<20/2))
		a.sql("checkpoint")
	}
	a.awaitSQL("select " + retainedWAL + " > 0")

	// The destination needs space for the WAL of the user's slots, wherever the source keeps it.
	a.sql("select pg_create_physical_replication_slot('backup', true)")
	before := a.offer().Bytes
	a.writeSegments(3)
	equal(t, "the offer includes retained WAL", a.offer().Bytes > before+2<<20, true)
}
