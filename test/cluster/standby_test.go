package cluster_test

import (
	"errors"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"syscall"
	"testing"

	planev1 "github.com/naradctl/naradctl-plane/proto/naradplane/v1"
	"github.com/naradctl/naradctl-plane/test/rig/harness"
)

func TestBuiltinPostgreSQLServesTheStandbyOfALostSourceAtItsPath(t *testing.T) {
	t.Parallel()
	for _, state := range []string{"waiting", "cancelled and restarted"} {
		t.Run(state, func(t *testing.T) {
			t.Parallel()
			e, a, b := databases(t, "postgresql", "db")
			dir, chosen := e.existing(a, "db/0"), filepath.Join(b.Dir, "chosen")
			e.does("store", "adopt", "db", "--store", "db", "--node", "node-1", "--dir", dir)
			e.moved("db", 0, "node-1")
			e.query(a, "create table notes as select 'acknowledged' as note")
			e.does("cluster", "move", "start", "db/0", "--to", "node-2", "--dir", chosen,
				"--cutover", "manual", "--wait")
			promote := []string{"store", "replace", "db/0", "--node", "node-2", "--standby"}
			e.wants(3, "which is alive", append(promote, "--yes")...)

			servers, err := a.Servers()
			e.must(errors.Join(err, e.cluster.Process("node-1").Kill(), servers[dir].Signal(syscall.SIGQUIT)))
			e.nodeIs("node-1", planev1.NodeStatus_NODE_STATUS_DEAD)
			if state == "waiting" {
				// Whatever mentions a backup or a loss names the standby first.
				standby := strings.Join(promote, " ")
				e.says(standby, "cluster", "moves", "-o", "wide")
				for _, command := range []string{
					"cluster status -o wide", "cluster moves", "cluster plan why-not db/0",
					"cluster move force-promote db/0", "cluster members forget node-1 --dry-run",
					"cluster members forget node-1 --accept-loss", "store replace db/0 --node node-2 --fresh",
					"store replace db/0 --node node-2 --fresh --dry-run",
				} {
					out, _ := e.cli(strings.Fields(command)...)
					before, _, named := strings.Cut(out, standby)
					if !named || anyLoss.MatchString(before) {
						t.Errorf("%s does not name the standby first:\n%s", command, out)
					}
				}
			} else {
				e.does("cluster", "move", "cancel", "db/0")
				e.restart(e.cluster.Process("node-2"))
				e.statusDetails("next: naradctl-plane " + strings.Join(promote, " "))
			}
			e.says("writes that had not reached it", append(promote, "--dry-run")...)
			e.wants(3, "power it off first", promote...)
			e.mentions(e.does(append(promote, "--yes")...), "is the standby in "+chosen+" on node-2, and is served")
			e.wants(3, "already owns db/0", append(promote, "--yes")...)
			e.query(b, "insert into notes values ('new')")
			if got := e.query(b, "select min(note) || current_setting('data_directory') from notes"); got !=
				"acknowledged"+chosen {
				t.Errorf("the first note and the directory are %q", got)
			}

			// The old copy may have later writes, so it is kept. The new one is an ordinary copy.
			e.must(e.cluster.Process("node-1").Start())
			e.says("db/0", "cluster", "partition", "copies", "--from", "node-1")
			e.does("cluster", "move", "start", "db/0", "--to", "node-1", "--dir", "default", "--wait")
			if got := e.query(a, "select count(*) from notes"); got != "2" {
				t.Errorf("%s notes have moved back", got)
			}
		})
	}
}

func TestBuiltinRedisDoesNotPromoteTheStandbyOfAnEarlierLoss(t *testing.T) {
	t.Parallel()
	m := adoptInMemory(t)
	m.database("node-3", "redis", "db")
	m.does("cluster", "move", "start", "db/0", "--to", "node-2", "--cutover", "manual", "--wait")
	m.must(errors.Join(m.cluster.Process("node-1").Kill(), m.server.Signal(syscall.SIGKILL), m.server.Wait(m.ctx)))
	m.nodeIs("node-1", planev1.NodeStatus_NODE_STATUS_DEAD)
	m.does("store", "replace", "db/0", "--node", "node-3", "--fresh", "--yes")
	m.finding("writes_lost")
	m.must(m.cluster.Process("node-3").Kill())
	m.nodeIs("node-3", planev1.NodeStatus_NODE_STATUS_DEAD)
	m.wants(3, "no complete standby", "store", "replace", "db/0", "--node", "node-2", "--standby", "--yes")
}

func TestBuiltinPostgreSQLEmptiesUnloggedTablesOnlyByConsent(t *testing.T) {
	t.Parallel()
	e, a, b := databases(t, "postgresql", "db")
	e.does("store", "adopt", "db", "--store", "db", "--node", "node-1", "--dir", e.existing(a, "db/0"))
	e.moved("db", 0, "node-1")
	move := []string{"cluster", "move", "start", "db/0", "--to", "node-2"}
	e.does(append(move, "--cutover", "manual", "--wait")...)
	const standby = "select pid from pg_stat_replication where starts_with(application_name, 'naradctl-plane standby')"
	sender := e.query(a, "create table notes as select 'kept' as note",
		"create unlogged table jobs as select generate_series(1, 1000) as id", "create index on jobs (id)", standby)
	e.does("cluster", "move", "cutover", "db/0")
	e.says("cancel the move and start it again", "cluster", "moves", "-o", "wide")
	if now := e.query(a, standby); now != sender {
		t.Fatalf("the standby's sender was %s and is %q", sender, now)
	}

	e.does("topic", "update", "db", "--unlogged", "empty")
	e.cli("cluster", "move", "retry", "db/0") // the move may have continued by itself
	e.moved("db", 0, "node-2")
	if got := e.query(b, "select note || (select count(*) from jobs) from notes"); got != "kept0" {
		t.Errorf("the note and the number of jobs are %q", got)
	}
	e.until("the audit passes", func() error {
		out := e.does("cluster", "moves", "--history", "-o", "json")
		return harness.Check(strings.Contains(out, "AUDIT_STATE_PASSED"), "%s", out)
	})
	back := []string{"cluster", "move", "start", "db/0", "--to", "node-1", "--dry-run"}
	e.says("empties the unlogged relations, as the topic allows: public.jobs", back...)
	e.does("topic", "update", "db", "--unlogged", "keep")
	e.says("only a file move keeps its data", back...)
}

func TestBuiltinPostgreSQLReportsAStoppedSubscription(t *testing.T) {
	t.Parallel()
	e, a, _ := databases(t, "postgresql", "db")
	e.does("store", "adopt", "db", "--store", "db", "--node", "node-1", "--dir", e.existing(a, "db/0"))
	e.moved("db", 0, "node-1")
	e.query(a, "create subscription feed connection 'host="+a.Dir+"/absent' publication p with (connect = false)",
		"alter subscription feed enable", "create foreign data wrapper plain",
		"create server crm foreign data wrapper plain")
	e.mentions(e.does("cluster", "move", "start", "db/0", "--to", "node-2", "--dry-run"),
		"foreign server crm in database postgres", "subscription feed in database postgres")
	stopped := e.problem("subscription_stopped", "feed in database postgres")
	e.query(a, "alter subscription feed disable")
	stopped.resolved()
}

// anyLoss matches the advice that gives up a move's copy.
var anyLoss = regexp.MustCompile(`(restore|with|have) a backup|--fresh|members forget|move cancel|--accept-loss`)

// No retry restores a file that the standby lacks, so status advises a cancel. The second move has all rows.
func TestBuiltinPostgreSQLCancelsAnIncompleteStandby(t *testing.T) {
	t.Parallel()
	e, a, b := databases(t, "postgresql", "db")
	e.does("store", "adopt", "db", "--store", "db", "--node", "node-1", "--dir", e.existing(a, "db/0"))
	e.moved("db", 0, "node-1")
	file := e.query(a, "create table notes as select 'kept' as note", "select pg_relation_filepath('notes')")
	chosen := filepath.Join(b.Dir, "chosen")
	move := []string{"cluster", "move", "start", "db/0", "--to", "node-2", "--dir", chosen, "--wait"}
	e.does(append(move, "--cutover", "manual")...)
	e.must(os.Remove(filepath.Join(chosen, file)))
	e.does("cluster", "move", "cutover", "db/0")
	blocked := e.problem("move_blocked", "the standby lacks the files of")
	if next := blocked.GetNextCommand(); next != "naradctl-plane cluster move cancel db/0" {
		t.Fatalf("the next command is %q", next)
	}
	blocked.run().resolved()
	e.does(move...)
	e.moved("db", 0, "node-2")
	if got := e.query(b, "select note from notes"); got != "kept" {
		t.Errorf("the note is %q", got)
	}
}

// The standby may be the last copy, so it can be served, but not without what its move has found.
func TestBuiltinPostgreSQLWarnsOfAnIncompleteStandby(t *testing.T) {
	t.Parallel()
	e, a, b := databases(t, "postgresql", "db")
	e.does("store", "adopt", "db", "--store", "db", "--node", "node-1", "--dir", e.existing(a, "db/0"))
	e.moved("db", 0, "node-1")
	file := e.query(a, "create table notes as select 'kept' as note", "select pg_relation_filepath('notes')")
	chosen := filepath.Join(b.Dir, "chosen")
	e.does("cluster", "move", "start", "db/0", "--to", "node-2", "--dir", chosen, "--wait", "--cutover", "manual")
	e.must(os.Remove(filepath.Join(chosen, file)))
	e.does("cluster", "move", "cutover", "db/0")
	e.finding("the standby lacks the files of")
	e.must(e.cluster.Process("node-1").Kill())
	e.must(a.Stop())
	e.restartAgent("node-2")
	e.nodeIs("node-1", planev1.NodeStatus_NODE_STATUS_DEAD)
	e.wants(0, "the standby lacks the files of",
		"store", "replace", "db/0", "--node", "node-2", "--standby", "--dry-run")
}
