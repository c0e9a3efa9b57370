package cluster_test

import (
	"errors"
	"fmt"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
	"time"

	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/naradctl/naradctl-plane/driver"
	"github.com/naradctl/naradctl-plane/internal/drivers/dbhost"
	"github.com/naradctl/naradctl-plane/internal/faults"
	"github.com/naradctl/naradctl-plane/test/rig/harness"
	"github.com/naradctl/naradctl-plane/test/stores"
)

// databases starts a cluster whose agents node-1 and node-2 have a built-in driver under the given store name.
func databases(t *testing.T, kind, store string) (e *env, a, b *stores.Builtin) {
	t.Helper()
	e = start(t, 1, 0, patient...)
	e.pause()
	e.set(&settings{HandoffTtl: durationpb.New(10 * time.Second)})
	return e, e.database("node-1", kind, store), e.database("node-2", kind, store)
}

func (e *env) database(node, kind, store string) *stores.Builtin {
	e.Helper()
	host, err := stores.NewBuiltin(kind, stores.ShortDir(e))
	e.must(err)
	e.Cleanup(func() {
		e.cluster.KillAll() // an agent would restart the servers
		e.must(host.Stop())
	})
	e.host(node, store, host, "--stores-dir", host.Dir)
	return host
}

// existing starts a server outside the cluster and returns its directory.
func (e *env) existing(host *stores.Builtin, partition string) string {
	e.Helper()
	d, err := host.NewDriver()
	e.must(err)
	dir := filepath.Join(host.Dir, "existing")
	e.must(d.Open(e.ctx, driver.Partition{Name: partition, Directory: dir}, true))
	e.must(os.Remove(filepath.Join(dir, dbhost.StateFile)))
	return dir
}

// onlyOn waits until the owner has no leftovers of a move and the other host runs no server.
func (e *env) onlyOn(owner, other *stores.Builtin) {
	e.Helper()
	e.until("the move has left nothing behind", func() error {
		servers, err := other.Servers()
		return errors.Join(err, harness.Check(len(servers) == 0, "running: %v", servers),
			owner.Leftovers(e.ctx, "db/0"))
	})
}

func TestBuiltinDatabaseSurvivesObstaclesAndKills(t *testing.T) {
	t.Parallel()
	for _, kind := range []string{"redis", "postgresql"} {
		t.Run(kind, func(t *testing.T) {
			e, a, b := databases(t, kind, "db")
			dir := e.existing(a, "db/0")
			adopt := []string{"store", "adopt", "db", "--store", "db", "--node", "node-1", "--dir", dir}
			password := filepath.Join(a.Dir, "password")
			e.must(os.Rename(password, password+".away"))
			e.wants(3, "password_file", adopt...)
			e.must(os.Rename(password+".away", password))
			e.does(adopt...)
			e.moved("db", 0, "node-1")
			load := e.notes([]string{"db/0"}, a)
			load.more()
			before, err := a.Servers()
			e.must(err)

			// A taken port is found before anything is stopped.
			taken, err := net.Listen("tcp", b.Address("db/0"))
			e.must(err)
			defer taken.Close()
			out, _ := e.cli("cluster", "move", "start", "db/0", "--to", "node-2", "--dry-run")
			if !strings.Contains(out, "in use") {
				t.Errorf("the dry run does not name the port: %s", out)
			}
			e.must(taken.Close())
			load.Add(load.writing, b)

			streaming := e.arm("node-2", faults.MoveConverged, "block", 0)
			e.begin("db", 0, "node-2")
			e.struck(streaming)
			if a.Leftovers(e.ctx, "db/0") == nil {
				t.Fatal("the move does not use replication")
			}
			e.does("cluster", "move", "cancel", "db/0")
			e.must(harness.DisarmFaults(e.ctx, e.cluster.Process("node-2")))
			e.onlyOn(a, b)
			if !before[dir].Alive() {
				t.Fatal("the cancelled move has restarted the source")
			}

			frozen := e.arm("node-1", faults.HandoffFrozen, "kill", 0)
			flipped := e.arm("node-2", faults.MoveFlipped, "kill", 0)
			e.begin("db", 0, "node-2")
			e.diesAt("node-1", frozen)
			e.diesAt("node-2", flipped)
			e.moved("db", 0, "node-2")
			load.more()
			e.onlyOn(b, a)
			load.kept()

			secret, _, _ := strings.Cut(stores.Password, " ")
			if out, _ := exec.Command("grep", "-rl", secret, e.cluster.Dir).Output(); len(out) > 0 {
				t.Errorf("the password is in logs or replicated state: %s", out)
			}
		})
	}
}

func TestBuiltinRedisReturnsWhenItsPortIsTakenAfterTheProof(t *testing.T) {
	t.Parallel()
	e, a, b := databases(t, "redis", "db")
	e.does("store", "adopt", "db", "--store", "db", "--node", "node-1", "--dir", e.existing(a, "db/0"))
	e.moved("db", 0, "node-1")
	load := e.notes([]string{"db/0"}, a)
	load.more()
	flipped := e.arm("node-2", faults.MoveFlipped, "block", 0)
	e.begin("db", 0, "node-2")
	e.struck(flipped)
	taken, err := net.Listen("tcp", b.Address("db/0"))
	e.must(err)
	defer taken.Close()
	e.must(harness.DisarmFaults(e.ctx, e.cluster.Process("node-2")))
	load.more()
	e.statusDetails("already in use")
	e.onlyOn(a, b)
	load.kept()
}

// TestBuiltinInstancesShareAHost drains a node with a warm and a file move of instances that the driver has created.
// TLS and access control are on.
func TestBuiltinInstancesShareAHost(t *testing.T) {
	t.Parallel()
	e := startSecured(t, 1, 0)
	e.set(&settings{HandoffTtl: durationpb.New(10 * time.Second)})
	a := e.database("node-1", "postgresql", "db")
	e.does("topic", "create", "db", "--partitions", "2", "--store", "db")
	load := e.notes([]string{"db/0", "db/1"}, a)
	load.more()
	before, err := a.PostgreSQL(e.ctx, "db/1")
	e.must(err)
	e.must2(before.Exec(e.ctx, "create unlogged table jobs as select 42"))
	e.must(before.Close(e.ctx))

	b := e.database("node-2", "postgresql", "db")
	load.Add(load.writing, b)
	e.does("cluster", "decommission", "node-1", "--wait", "--yes", "--timeout", "5m")
	load.more()
	e.onlyOn(b, a)
	load.kept()
	after, err := b.PostgreSQL(e.ctx, "db/1")
	e.must(err)
	defer after.Close(e.ctx)
	e.must(after.QueryRow(e.ctx, "table jobs").Scan(new(int)))
}

// guideWithoutUnits writes a database's guide as it applies without --keep-unit, and returns its path. That flag needs
// hosts with systemd and separate file systems, which `make hosts-test` and `make units-test` have.
func guideWithoutUnits(e *env, kind, store, topic, dir string) string {
	text, err := os.ReadFile("../../docs/" + kind + ".md")
	e.must(err)
	moved := "/var/lib/naradctl-plane-stores/" + store + "/active/12-0/data"
	guide := strings.NewReplacer(
		dir+" --keep-unit", dir,
		"note: the data keeps its path, "+dir, fmt.Sprintf("note: the path changes from %s to %s, which breaks "+
			"backups and archiving that are configured with the old one (to keep it: naradctl-plane topic update %s "+
			"--dir %[1]s)", dir, moved, topic),
		"is released: "+dir, "is released: "+moved,
	).Replace(string(text))
	guide = regexp.MustCompile(`(?m)^(it runs|note: it will run) in \S+\.service.*\n`).ReplaceAllString(guide, "")
	path := filepath.Join(e.TempDir(), kind+".md")
	e.must(os.WriteFile(path, []byte(guide), 0o600))
	return path
}

// playGuide runs the commands of a database's guide. Loopback addresses stand for the two hosts.
func playGuide(t *testing.T, kind, store, topic, documentedDir, fill string) {
	e, a, b := databases(t, kind, store)
	dir, port := e.existing(a, topic+"/0"), stores.Port(topic+"/0")
	local := strings.NewReplacer(documentedDir, dir,
		"-h node-1", "-h "+a.Host+" -p "+port, "-h node-2", "-h "+b.Host+" -p "+port)
	documented := strings.NewReplacer(dir, documentedDir, b.Dir, "/var/lib/naradctl-plane-stores")
	topicID := regexp.MustCompile(`active/\d+-`)
	run := func(line string) (string, int) {
		line = local.Replace(line)
		if args, ok := strings.CutPrefix(line, "naradctl-plane "); ok {
			out, code := e.cli(strings.Fields(args)...)
			if code == 0 && strings.HasPrefix(args, "store adopt") {
				e.must(e.cluster.API.AwaitOpen(e.ctx, topic))
			}
			return topicID.ReplaceAllString(documented.Replace(out), "active/12-"), code
		}
		cmd := exec.CommandContext(e.ctx, "sh", "-c", line)
		cmd.Env = []string{"PATH=" + os.Getenv("PATH"), "PGPASSWORD=" + stores.Password,
			"REDISCLI_AUTH=" + stores.Password}
		out, _ := cmd.CombinedOutput()
		return string(out), cmd.ProcessState.ExitCode()
	}
	if out, code := run(fill); code != 0 {
		t.Fatal(out)
	}
	play(t, guideWithoutUnits(e, kind, store, topic, documentedDir), player{
		command: run,
		event:   func(text string) error { return fmt.Errorf("unknown event %q", text) },
	})
}

func TestBuiltinPostgreSQLGuide(t *testing.T) {
	t.Parallel()
	playGuide(t, "postgresql", "postgresql", "shop", "/var/lib/postgresql/15/main",
		"psql -h node-1 -U postgres -c 'create table orders as select generate_series(1, 3)'")
}

func TestBuiltinRedisGuide(t *testing.T) {
	t.Parallel()
	playGuide(t, "redis", "redis", "sessions", "/var/lib/redis", "redis-cli -e -h node-1 set greeting hello")
}
