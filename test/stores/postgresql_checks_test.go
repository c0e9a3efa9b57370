package stores

import (
	"bytes"
	"fmt"
	"net"
	"os"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/jackc/pgx/v5/pgconn"
	"github.com/jackc/pgx/v5/pgproto3"

	"github.com/naradctl/naradctl-plane/test/rig/harness"
	"github.com/naradctl/naradctl-plane/test/rig/must"
)

// TestBuiltinPostgreSQLEndsStalledConnections would hang, because nothing else times them out.
func TestBuiltinPostgreSQLEndsStalledConnections(t *testing.T) {
	t.Parallel()
	a := startPostgreSQL(t, "wal_sender_timeout = 0", "wal_level = logical", "wal_keep_size = 64MB")
	b := newSide(t, "postgresql")
	alone := a.offer()
	equal(t, "notes", strings.Join(alone.Notes, "\n"), "")
	b.follow(a)
	stall := func(parameters string, commands ...string) {
		conn, err := pgconn.Connect(a.ctx, "postgres://postgres@"+a.Address(db)+"/postgres?sslmode=disable&"+parameters)
		must.OK(t, err)
		t.Cleanup(func() { _ = conn.Conn().Close() })
		must.OK(t, conn.Conn().(*net.TCPConn).SetReadBuffer(4096))
		last := len(commands) - 1
		for _, command := range commands[:last] {
			must.OK(t, conn.Exec(a.ctx, command).Close())
		}
		conn.Frontend().Send(&pgproto3.Query{String: commands[last]})
		must.OK(t, conn.Frontend().Flush())
	}
	position := a.sql("select pg_current_wal_flush_lsn()")
	stall("application_name=reports&replication=true", "START_REPLICATION "+position)
	stall("application_name=cdc&replication=database", "CREATE_REPLICATION_SLOT cdc TEMPORARY LOGICAL test_decoding",
		"START_REPLICATION SLOT cdc LOGICAL 0/0")
	stall("application_name=export", "select repeat('x', 1000000) from generate_series(1, 1000)")
	stall("application_name=nightly&replication=true", "BASE_BACKUP")
	a.sql("checkpoint", "select pg_logical_emit_message(false, '', repeat('x', 8000000))",
		"create table orders as select 1", "checkpoint")
	a.until("the dry run lists them", func() error {
		notes := strings.Join(a.offer().Notes, "\n")
		for _, want := range []string{`standby "reports"`, `subscriber "cdc"`, `client "export"`, `backup "nightly"`} {
			if !strings.Contains(notes, want) {
				return fmt.Errorf("%s is not in %q", want, notes)
			}
		}
		return nil
	})
	equal(t, "added to the estimate", a.offer().Pause-alone.Pause, 500*time.Millisecond)
	b.takeOver(a)
	equal(t, "rows", b.sql("select count(*) from orders"), "1")
}

func TestBuiltinPostgreSQLComparesTheStandby(t *testing.T) {
	t.Parallel()
	a, b := startPostgreSQL(t), newSide(t, "postgresql")
	a.sql("create table orders as select 1", "checkpoint")
	a.write("root.crt", "old")
	// Of many files, the ones that changed last are compared.
	must.OK(t, a.account.MakeDir(a.path("many")))
	must.OK(t, a.account.Do(func() (err error) {
		for i := 0; i < 1000 && err == nil; i++ {
			err = os.Link(a.path("PG_VERSION"), a.path(fmt.Sprint("many/", i)))
		}
		return err
	}))
	b.follow(a)
	for _, name := range []string{"server.log", "server.log.1", "pg_hba.conf~", ".postgresql.conf.swp"} {
		a.write(name, "logs and saved configurations may change")
	}
	equal(t, "differences", b.differences(a), "")

	a.sql("alter system set work_mem = '9MB'", "alter system set search_path = 'secret'")
	a.write("root.crt", "new")
	relation := b.path(a.sql("select pg_relation_filepath('orders')"))
	must.OK(t, os.Rename(relation, relation+".away"))
	found := b.differences(a)
	contains(t, found, "would change search_path, work_mem,", "changes to root.crt", "files of public.orders")
	equal(t, "a value is shown", strings.Contains(found, "secret"), false)
	a.sql("alter system reset search_path", "select pg_reload_conf()")
	b.write("root.crt", "new")
	must.OK(t, os.Rename(relation+".away", relation))
	equal(t, "differences", b.differences(a), "")

	// A change after the comparison stops the freeze before the server is stopped.
	a.write("late", "")
	_, err := a.driver.Cutover(a.ctx, a.p)
	contains(t, fmt.Sprint(err), "late has changed")
	must.OK(t, os.Remove(a.path("late")))

	// The standby follows a restart of its source with a setting that needs one.
	a.sql("alter system set shared_buffers = '5MB'")
	must.OK(t, a.driver.Close(a.ctx, a.p))
	a.open()
	_, err = b.compareWith(a)
	contains(t, fmt.Sprint(err), "restarts", "shared_buffers")
	from := a.upstream()
	b.until("the standby streams again", func() error {
		status, err := b.driver.Standby(b.ctx, b.p, from)
		return harness.Check(err == nil && status.Ready, "%+v, %v", status, err)
	})
	equal(t, "differences", b.differences(a), "")
	b.takeOver(a)
	equal(t, "settings", b.sql("show work_mem")+b.sql("show shared_buffers"), "9MB5MB")
}

func TestBuiltinPostgreSQLFindsWhatWouldNotMove(t *testing.T) {
	t.Parallel()
	a := unpackPostgreSQL(t, "wal_level = logical", "archive_mode = on", "archive_command = 'true && $HOST/push %p'",
		"log_directory = '../logs'", "logging_collector = on")
	b := newSide(t, "postgresql")
	must.OK(t, os.WriteFile(a.Dir+"/push", []byte("#!/bin/sh\n"), 0o755))
	must.OK(t, a.account.MakeDir(a.Dir+"/logs"))
	a.pgCtl("start")
	a.open()

	// Whatever a base backup would skip or fail on makes it a file move.
	must.OK(t, a.account.MakeDir(a.path("own")))
	touch := func(path string) error { return a.account.WriteFile(path, nil) }
	link := func(path string) error { return os.Symlink(a.Dir, path) }
	for _, c := range []struct {
		path, want string
		create     func(string) error
	}{
		{"base/99999", "symbolic link", link},
		{"base/1/99999.1", "symbolic link", link},
		{"pg_multixact/members/0001", "symbolic link", link},
		{"pg_logical/lost+found", "cannot read", func(path string) error { return os.Mkdir(path, 0) }},
		{"own/pipe", "special file", func(path string) error { return syscall.Mkfifo(path, 0o666) }},
		{"own/backup_label", "because of its name", touch},
		{"own/" + strings.Repeat("n", 96), "over 99 bytes", touch},
	} {
		must.OK(t, c.create(a.path(c.path)))
		contains(t, a.offer().Reason, c.want, c.path)
		must.OK(t, os.Remove(a.path(c.path)))
	}
	equal(t, "reason", a.offer().Reason, "")

	a.sql("create role app", "alter role app set session_preload_libraries = auto_explain",
		"alter role app set lc_time = 'POSIX'", "create extension hstore version '1.4'",
		"create text search dictionary synonyms (template = synonym, synonyms = synonym_sample)",
		"select pg_create_logical_replication_slot('cdc', 'test_decoding')")
	offer := a.offer()
	equal(t, "blockers", b.blockers(offer), "")
	// Both hosts are one machine, so the offer is edited to describe a source that differs.
	var wanted []string
	for _, c := range []struct{ old, replacement, want string }{
		{`"test_decoding"`, `"wal2absent"`, "library wal2absent is missing"},
		{`"auto_explain"`, `"auto_absent"`, "library auto_absent is missing"},
		{`"POSIX"`, `"xx_YY"`, "locale xx_YY is missing"},
		{`"hstore--1.4"`, `"hstore--9.9"`, "version 9.9 of extension hstore is missing"},
		{`"synonym_sample.syn"`, `"absent.syn"`, "absent.syn is missing"},
		{`"english.stop":"`, `"english.stop":"0`, "english.stop differs"},
		{`/push"`, `/absent"`, "/absent (archive_command) is missing"},
		{`"../logs"`, `"../absent"`, "install -d -o " + a.account.Name + " " + a.Dir + "/absent"},
	} {
		offer.Spec = bytes.ReplaceAll(offer.Spec, []byte(c.old), []byte(c.replacement))
		wanted = append(wanted, c.want)
	}
	contains(t, b.blockers(offer), wanted...)
}

func TestBuiltinPostgreSQLKeepsAPendingListenAddress(t *testing.T) {
	t.Parallel()
	a, b := startPostgreSQL(t), newSide(t, "postgresql")
	a.sql("alter system set listen_addresses = '"+a.Host+",localhost'", "select pg_reload_conf()")
	a.until("the edit awaits a restart", func() error {
		return harness.Check(a.sql("select count(*) from pg_settings where pending_restart") != "0", "nothing does")
	})
	b.moveFrom(a)
	equal(t, "running value", b.sql("show listen_addresses"), b.Host)
	equal(t, "next value", b.sql(`select setting from pg_file_settings where name = 'listen_addresses'
		order by seqno desc limit 1`), b.Host+",localhost")
}

func TestBuiltinPostgreSQLAnnouncesALocalArchive(t *testing.T) {
	t.Parallel()
	a := unpackPostgreSQL(t, "archive_mode = on", "archive_command = 'cp %p $HOST/archive/%f'")
	archive := a.Dir + "/archive"
	must.OK(t, a.account.MakeDir(archive))
	a.pgCtl("start")
	offer := a.offer()
	contains(t, strings.Join(offer.Notes, "\n"), archive+" does not move")
	must.OK(t, os.Chmod(archive, 0o500))
	defer os.Chmod(archive, 0o700)
	contains(t, newSide(t, "postgresql").blockers(offer), "cannot write to "+archive)
}
