package cluster_test

import (
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/naradctl/naradctl-plane/driver"
	"github.com/naradctl/naradctl-plane/internal/drivers/dbhost"
	"github.com/naradctl/naradctl-plane/internal/faults"
	"github.com/naradctl/naradctl-plane/test/linestore"
	"github.com/naradctl/naradctl-plane/test/rig/harness"
	"github.com/naradctl/naradctl-plane/test/rig/mounts"
	"github.com/naradctl/naradctl-plane/test/rig/need"
	"github.com/naradctl/naradctl-plane/test/stores"
)

// adoptedLines is adopted data of an external store, which moves between node-1 and node-2.
type adoptedLines struct {
	*env
	hosts map[string]*externalStore
	dir   string // where it was adopted
	keys  string
}

func (e *env) adoptLines() *adoptedLines {
	e.Helper()
	return e.adoptLinesAt(filepath.Join(e.TempDir(), "main"), func(string) {})
}

// adoptLinesAt creates dir, lets fill add files to it, and adopts it.
func (e *env) adoptLinesAt(dir string, fill func(dir string)) *adoptedLines {
	e.Helper()
	e.does("cluster", "settings", "set", "handoff_ttl=1m")
	l := &adoptedLines{env: e, dir: dir, hosts: map[string]*externalStore{
		"node-1": e.externalStore("node-1"), "node-2": e.externalStore("node-2"),
	}}
	e.must(os.Mkdir(l.dir, 0o750))
	e.must(os.WriteFile(filepath.Join(l.dir, linestore.DataFile), nil, 0o600))
	fill(dir)
	e.does("store", "adopt", "db", "--store", "lines", "--node", "node-1", "--dir", l.dir, "--start",
		"--balance", "off")
	l.servedAt("node-1", l.dir)
	return l
}

func moveDB(to string, flags ...string) []string {
	return append([]string{"cluster", "move", "start", "db/0", "--to", to, "--timeout", "2m"}, flags...)
}

// servedAt waits for the owner, writes a key, and checks that dir has all keys.
func (l *adoptedLines) servedAt(node, dir string) {
	l.Helper()
	l.moved("db", 0, node)
	key := fmt.Sprint("key", len(l.keys))
	l.must(l.hosts[node].Write(l.ctx, driver.Partition{Name: "db/0"}, key))
	l.keys += key + "\n"
	if text, err := os.ReadFile(filepath.Join(dir, linestore.DataFile)); string(text) != l.keys {
		l.Fatalf("%s has %q, want %q: %v", dir, text, l.keys, err)
	}
}

// holds waits until a directory has exactly the given names.
func (e *env) holds(dir string, want ...string) {
	e.Helper()
	e.until(fmt.Sprintf("%s holds %q", dir, want), func() error {
		var names []string
		entries, err := os.ReadDir(dir)
		for _, entry := range entries {
			names = append(names, entry.Name())
		}
		return errors.Join(err, harness.Check(slices.Equal(names, want), "it holds %q", names))
	})
}

func TestAdoptedDataMovesToAChosenDirectory(t *testing.T) {
	t.Parallel()
	e := start(t, 1, 0, patient...)
	l, top := e.adoptLines(), t.TempDir()
	chosen := filepath.Join(top, "lib", "main")
	e.wants(0, "topic update db --dir "+l.dir, moveDB("node-2", "--dry-run")...)
	e.wants(0, "from "+l.dir+" to "+chosen, moveDB("node-2", "--dry-run", "--dir", chosen+"/")...)
	e.wants(3, "is not empty", moveDB("node-2", "--dry-run", "--dir", l.dir)...)
	e.wants(3, "is not empty", moveDB("node-2", "--dir", l.dir)...)
	e.wants(2, "absolute", moveDB("node-2", "--dir", "main")...)
	e.holds(top)

	converged := e.arm("node-2", faults.MoveConverged, "block", 0)
	e.does(moveDB("node-2", "--dir", chosen)...)
	e.struck(converged)
	e.does("cluster", "move", "cancel", "db/0")
	e.must(harness.DisarmFaults(e.ctx, e.cluster.Process("node-2")))
	e.holds(top)

	// The old copy stays while the data is away, and until the audit of its return has passed.
	e.does("cluster", "settings", "set", "reclaim_adopted_after=1h")
	installed := e.arm("node-2", faults.MoveInstalled, "kill", 0)
	e.does(moveDB("node-2", "--dir", chosen)...)
	e.diesAt("node-2", installed)
	l.servedAt("node-2", chosen)
	e.says("dir "+chosen, "topic", "describe", "db")
	e.says("adopted data is kept", "cluster", "partition", "copies")
	auditing := e.arm("node-2", faults.AuditStarting, "block", 0)
	l.hosts["node-1"].filesOnly.Store(true)
	e.wants(0, "file move", moveDB("node-1", "--dir", l.dir, "--wait")...)
	l.servedAt("node-1", l.dir)
	e.struck(auditing)
	e.does("cluster", "settings", "set", "reclaim_adopted_after=0")
	e.restart(e.cluster.Process("node-1"))
	e.says(l.dir+".away", "cluster", "partition", "copies")
	e.must(harness.DisarmFaults(e.ctx, e.cluster.Process("node-2")))
	e.holds(filepath.Dir(l.dir), "main")
	e.holds(filepath.Dir(chosen), "main")
	l.servedAt("node-1", l.dir)

	// A drain uses the topic's directory, at which node-2 has only its fence left.
	e.wants(0, "dir: "+l.dir+" → "+chosen, "topic", "update", "db", "--dir", chosen)
	e.wants(0, "to "+chosen, "cluster", "decommission", "node-1", "--dry-run")
	e.does("cluster", "decommission", "node-1", "--wait", "--yes", "--timeout", "2m")
	l.servedAt("node-2", chosen)

	e.does("topic", "delete", "db", "--yes")
	e.says("its topic was deleted", "cluster", "partition", "copies")
	kept, err := filepath.Glob(chosen + ".away-*/" + linestore.DataFile)
	if err != nil || len(kept) != 1 {
		t.Fatalf("the deleted topic has left %q: %v", kept, err)
	}
	e.does("cluster", "partition", "discard", "db/0", "--from", "node-2", "--yes")
	e.holds(filepath.Dir(chosen), "main")
}

func TestAdoptedDataReturnsToAMountPoint(t *testing.T) {
	t.Parallel()
	e := start(t, 1, 0, patient...)
	l, volume := e.adoptLines(), mounts.NewSmall(t, 4<<20).Dir
	e.does("cluster", "settings", "set", "reclaim_adopted_after=1h")
	full := mounts.NewSmall(t, 1<<20)
	full.Fill()
	e.wants(3, "not enough free space", moveDB("node-2", "--dir", full.Dir+"/lib/main", "--dry-run")...)
	e.wants(3, "not enough free space", moveDB("node-2", "--dir", full.Dir+"/lib/main", "--wait")...)
	e.does("cluster", "move", "cancel", "db/0")
	e.holds(full.Dir, "ballast")
	e.wants(0, "warm move", moveDB("node-2", "--dir", volume, "--wait")...)
	l.servedAt("node-2", volume)
	e.does(moveDB("node-1", "--dir", "default", "--wait")...)
	e.says(volume+"/.naradctl-plane.away-", "cluster", "partition", "copies")
	e.wants(0, "holds an old copy", moveDB("node-2", "--dir", volume, "--dry-run")...)
	verified := e.arm("node-2", faults.MoveVerified, "kill", 0)
	e.does(moveDB("node-2", "--dir", volume)...)
	e.diesAt("node-2", verified)
	l.servedAt("node-2", volume)
	e.holds(volume, linestore.DataFile) // an old copy among live data is not kept for reclaim_adopted_after
}

func TestChoosingADirectoryRequiresTheAdminRole(t *testing.T) {
	t.Parallel()
	e := startSecured(t, 1, 0)
	l, dir := e.adoptLines(), filepath.Join(t.TempDir(), "main")
	token := filepath.Join(t.TempDir(), "token")
	e.must(os.WriteFile(token, []byte(e.access("grant", "oncall", "--role", "operator", "--token")), 0o600))
	asOperator := func(args ...string) (string, error) {
		out, err := exec.CommandContext(e.ctx, binaries.release, append(args, "--token-file", token,
			"--addr", e.cluster.Controllers[0].Address,
			"--tls-ca", filepath.Join(e.cluster.TLSDir("ctl-1"), "ca.pem"))...).CombinedOutput()
		return string(out), err
	}
	for _, args := range [][]string{
		moveDB("node-2", "--dir", dir), moveDB("node-2", "--dir", dir, "--dry-run"),
		{"topic", "update", "db", "--dir", dir},
	} {
		if out, err := asOperator(args...); err == nil || !strings.Contains(out, "requires the admin role") {
			t.Errorf("%q: %s", args, out)
		}
	}
	e.does("topic", "update", "db", "--dir", dir)
	if out, err := asOperator(moveDB("node-2", "--wait")...); err != nil {
		t.Fatal(out)
	}
	l.servedAt("node-2", dir)
}

func TestRedisReturnsToItsPath(t *testing.T) {
	t.Parallel()
	e, a, b := databases(t, "redis", "db")
	e.does("cluster", "settings", "set", "reclaim_adopted_after=1h")
	home, away := e.existing(a, "db/0"), filepath.Join(b.Dir, "lib", "redis")
	e.does("store", "adopt", "db", "--store", "db", "--node", "node-1", "--dir", home)
	e.moved("db", 0, "node-1")
	load := e.notes([]string{"db/0"}, a, b)
	load.more()
	e.wants(0, "warm move", moveDB("node-2", "--dir", away, "--wait")...)
	load.more()
	e.wants(0, "warm move", moveDB("node-1", "--dir", home, "--wait")...)
	load.more()
	e.onlyOn(a, b)
	load.kept()
	if dir := e.serverDir(a); dir != home {
		t.Errorf("the server runs in %s", dir)
	}
	e.says(home+".away", "cluster", "partition", "copies")
	e.says(away+".away-", "cluster", "partition", "copies")
}

// privateHost is a node whose processes see their own files at a path that all hosts use.
type privateHost struct {
	*stores.Builtin
	e *env
	// enter is a command prefix that creates the host's mount namespace.
	enter []string
}

func (e *env) privateHost(node, shared string) *privateHost {
	e.Helper()
	b, err := stores.NewBuiltin("postgresql", stores.ShortDir(e))
	e.must(err)
	// The driver names the directories of its sockets after the data directory.
	srv, run, sockets := filepath.Join(b.Dir, "srv"), filepath.Join(b.Dir, "run"), filepath.Dir(dbhost.RunDir(""))
	e.must(errors.Join(os.Mkdir(srv, 0o755), os.Mkdir(run, 0o711), os.MkdirAll(sockets, 0o711)))
	h := &privateHost{b, e, []string{
		"unshare", "--mount", "sh", "-ec", `mount --bind "$1" "$2"; mount --bind "$3" "$4"; shift 4; exec "$@"`,
		"sh", srv, shared, run, sockets,
	}}
	need.Available(e, "a mount namespace", h.command("true").Run())
	e.Cleanup(func() {
		e.cluster.KillAll() // an agent would restart the servers
		e.must(b.Stop())
	})
	e.must(h.command("install", "-d", "-o", "postgres", filepath.Join(shared, "tmp")).Run())
	p, err := e.cluster.PrepareAgent(node, "--stores", "pg="+b.Driver(), "--stores-dir", filepath.Join(b.Dir, "stores"))
	e.must(err)
	p.Spawn = func(cmd *exec.Cmd) error {
		inside := h.command(cmd.Args...)
		cmd.Path, cmd.Args = inside.Path, inside.Args
		return cmd.Start()
	}
	e.starts(p)
	e.until(node+" has the store", func() error {
		return harness.Check(len(e.members()[node].GetNode().GetStores()) == 1, "it has none")
	})
	return h
}

func (h *privateHost) command(args ...string) *exec.Cmd {
	cmd := exec.CommandContext(h.e.ctx, h.enter[0], slices.Concat(h.enter[1:], args)...)
	cmd.Dir = "/"
	return cmd
}

// run runs a program as postgres and returns its output.
func (h *privateHost) run(args ...string) string {
	h.e.Helper()
	out, err := h.command(append([]string{"runuser", "-u", "postgres", "--"}, args...)...).CombinedOutput()
	if err != nil {
		h.e.Fatalf("%q: %v\n%s", args, err, out)
	}
	return strings.TrimSpace(string(out))
}

// Both hosts have the same pgBackRest configuration, and nobody touches it or the repository between the moves.
func TestPgBackRestRestoresAPointAfterEachMove(t *testing.T) {
	t.Parallel()
	need.Programs(t, "pgbackrest", "unshare", "runuser")
	e := start(t, 1, 0, patient...)
	e.does("cluster", "settings", "set", "handoff_ttl=1m", "reclaim_adopted_after=1h")
	shared, common := stores.ShortDir(t), stores.ShortDir(t)
	a, b := e.privateHost("node-1", shared), e.privateHost("node-2", shared)
	data, tmp, config := shared+"/15/main", shared+"/tmp", common+"/pgbackrest.conf"
	e.must(a.command("install", "-d", "-o", "postgres", common+"/repo", shared+"/15").Run())
	e.must(os.WriteFile(config, []byte(strings.Join([]string{
		"[global]", "repo1-path=" + common + "/repo", "repo1-retention-full=9", "lock-path=" + tmp,
		"spool-path=" + tmp, "log-level-file=off", "compress-type=none", "start-fast=y",
		"[shop]", "pg1-path=" + data, "pg1-socket-path=" + tmp, "",
	}, "\n")), 0o644))
	backrest := func(args ...string) []string {
		return append([]string{"pgbackrest", "--config=" + config, "--stanza=shop"}, args...)
	}
	sql := func(h *privateHost, port, statement string) string {
		return h.run(h.Program("psql"), "-XAtq", "-h", tmp, "-p", port, "-c", statement)
	}
	a.run(a.Program("initdb"), "-D", data, "-A", "trust", "--no-sync", "--wal-segsize=1", "--locale=C")
	a.run("sh", "-c", `printf '%s\n' "$@" >> "$0"`, data+"/postgresql.conf",
		"listen_addresses = '"+a.Host+"'", "unix_socket_directories = '"+tmp+"'", "shared_buffers = 16MB",
		"archive_mode = on", "archive_command = '"+strings.Join(backrest("archive-push", "%p"), " ")+"'")
	a.run(a.Program("pg_ctl"), "start", "-w", "-D", data, "-l", tmp+"/log")
	a.run(backrest("stanza-create")...)
	a.run(backrest("backup", "--type=full")...)
	full := a.run("sh", "-c", `cd "$0" && echo *F`, common+"/repo/backup/shop")
	e.does("store", "adopt", "shop", "--store", "pg", "--node", "node-1", "--dir", data, "--keep-path")
	e.moved("shop", 0, "node-1")

	const (
		insert = "insert into orders select gen_random_uuid() from generate_series(1, 1000)"
		digest = "select count(*), md5(string_agg(id::text, '' order by id)) from orders"
	)
	var want []string
	// Each move starts with rows that are not archived yet, and each point is followed by rows that it must not have.
	mark := func(h *privateHost) {
		sql(h, "5432", insert)
		want = append(want, sql(h, "5432", digest))
		sql(h, "5432", fmt.Sprintf("select pg_create_restore_point('move%d')", len(want)))
		sql(h, "5432", insert)
		h.run(backrest("check")...)
		sql(h, "5432", insert)
	}
	move := func(to string, flag string) []string {
		return []string{"cluster", "move", "start", "shop/0", "--to", to, "--timeout", "3m", flag}
	}
	sql(a, "5432", "create table orders (id uuid); "+insert)
	e.wants(0, "keeps its path, "+data, move("node-2", "--dry-run")...)
	e.wants(0, "warm move", move("node-2", "--wait")...)
	mark(b)
	b.run(backrest("backup", "--type=incr")...)
	e.wants(0, "warm move", move("node-1", "--wait")...)
	mark(a)
	e.says(data+".away", "cluster", "partition", "copies")
	sql(a, "5432", "create unlogged table forces_a_file_move ()")
	e.does("cluster", "decommission", "node-1", "--wait", "--yes", "--timeout", "3m")
	mark(b)

	for i := range want {
		restored := fmt.Sprintf("%s/restored%d", tmp, i)
		restore := backrest("restore", "--pg1-path="+restored, "--archive-mode=off", "--type=name",
			fmt.Sprintf("--target=move%d", i+1), "--target-action=promote")
		if i == 0 {
			restore = append(restore, "--set="+full) // the incremental backup is later than this point
		}
		b.run(restore...)
		b.run(b.Program("pg_ctl"), "start", "-w", "-D", restored, "-l", restored+".log",
			"-o", "-p 5433 -c listen_addresses= -c fsync=off")
		e.until("recovery has ended", func() error {
			return harness.Check(sql(b, "5433", "select pg_is_in_recovery()") == "f", "it continues")
		})
		if got := sql(b, "5433", digest); got != want[i] {
			t.Errorf("the restore after move %d has %s, want %s", i+1, got, want[i])
		}
		b.run(b.Program("pg_ctl"), "stop", "-w", "-m", "immediate", "-D", restored)
	}
	e.wants(0, data+" on node-2", "store", "release", "shop")
	b.run(backrest("check")...)
}

// A standby is deleted with its move, but a backup that an operator has restored into its directory is not.
func TestABackupTakesThePlaceOfAStandby(t *testing.T) {
	t.Parallel()
	for _, kind := range []string{"redis", "postgresql"} {
		t.Run(kind, func(t *testing.T) {
			e, a, b := databases(t, kind, "db")
			home, lib := e.existing(a, "db/0"), filepath.Join(b.Dir, "lib")
			away := filepath.Join(lib, "db")
			e.must(os.Mkdir(lib, 0o755))
			e.does("store", "adopt", "db", "--store", "db", "--node", "node-1", "--dir", home)
			e.moved("db", 0, "node-1")
			hold := moveDB("node-2", "--dir", away, "--cutover", "manual", "--wait")
			e.wants(0, "warm move", hold...)
			e.does("cluster", "move", "cancel", "db/0")
			e.holds(lib)

			e.wants(0, "warm move", hold...)
			e.must(e.cluster.Process("node-2").Kill())
			d, err := b.NewDriver()
			e.must(err)
			e.must(d.Close(e.ctx, driver.Partition{Name: "db/0", Directory: away}))
			entries, err := os.ReadDir(away)
			for _, entry := range entries {
				err = errors.Join(err, os.RemoveAll(filepath.Join(away, entry.Name())))
			}
			e.must(errors.Join(err, os.WriteFile(filepath.Join(away, "restored"), []byte("rows"), 0o600)))
			e.must(e.cluster.Process("node-2").Start())
			e.does("cluster", "move", "cancel", "db/0")
			e.until("the standby is forgotten", func() error {
				claims, err := filepath.Glob(filepath.Join(b.Dir, "db", "claims", "*.json"))
				return errors.Join(err, harness.Check(len(claims) == 0, "%q remain", claims))
			})
			e.wants(3, `holds "restored"`, hold...)
			e.holds(away, "restored")
		})
	}
}
