package cli

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/naradctl/naradctl-plane/driver"
	"github.com/naradctl/naradctl-plane/driver/drivertest"
	"github.com/naradctl/naradctl-plane/internal/backoff"
	"github.com/naradctl/naradctl-plane/internal/cluster"
	"github.com/naradctl/naradctl-plane/internal/cmdline"
	"github.com/naradctl/naradctl-plane/internal/drivers"
	"github.com/naradctl/naradctl-plane/internal/drivers/builtin"
	"github.com/naradctl/naradctl-plane/internal/drivers/execdriver"
	"github.com/naradctl/naradctl-plane/internal/feature"
	planev1 "github.com/naradctl/naradctl-plane/proto/naradplane/v1"
)

func (a *app) storeCommand() *cobra.Command {
	cmd := &cobra.Command{Use: "store", Short: "Adopt, restart, release and replace services, and test drivers"}
	cmd.AddCommand(a.storeAdoptCommand(), a.storeReleaseCommand(), a.storeReplaceCommand(), a.storeLocalCommand(),
		a.storeRestartCommand(), a.storeConvertCommand(), a.storeTestCommand())
	return cmd
}

// storeTest holds the flags of "store test".
type storeTest struct {
	dir, topic           string
	write, read, restart string
	patience             time.Duration
}

func (a *app) storeTestCommand() *cobra.Command {
	var s storeTest
	cmd := &cobra.Command{
		Use:   "test ADDRESS",
		Short: "Test a store driver for conformance",
		Long: `Test a store driver: open, freeze and close in any order, repeated calls, lost replies, a freeze
under writes, the completeness of a copy, and crash recovery. The test uses its own partitions and
needs no cluster. Each failed check explains its consequence.

ADDRESS is unix:/path, a loopback host:port, exec:FILE, postgresql or redis. The flags take shell
commands, in which {partition}, {topic}, {index}, {directory} and {key} are substituted. Data loss
can only be detected with --write and --read.

The exit code is 0 if all checks pass, 3 if a check fails, and 1 if the checks cannot run.`,
		Example: `  naradctl-plane store test unix:/run/tenants.sock \
    --write 'curl -sf -d {key} http://127.0.0.1:8080/{partition}' \
    --read 'curl -sf http://127.0.0.1:8080/{partition} | grep -qw {key}'
  naradctl-plane store test exec:/etc/naradctl-plane/stores/redis.yaml --dir /var/lib/redis/test`,
		RunE: func(cmd *cobra.Command, args []string) error { return a.testStore(cmd.Context(), args[0], s) },
	}
	f := cmd.Flags()
	f.StringVar(&s.write, "write", "",
		"command that writes {key} as a client does, and succeeds when the store has acknowledged it")
	f.StringVar(&s.read, "read", "", "command that succeeds if a client finds {key}")
	f.StringVar(&s.restart, "restart", "", "command that kills the driver and starts it again")
	f.StringVar(&s.dir, "dir", "",
		"empty scratch directory, created if needed and cleaned up (default: a temporary one)")
	f.StringVar(&s.topic, "topic", "store-test", "topic name of the test partitions")
	f.DurationVar(&s.patience, "patience", time.Minute, "timeout of one driver call")
	return cmd
}

func (a *app) testStore(ctx context.Context, address string, s storeTest) error {
	state, err := os.MkdirTemp("", "naradctl-plane-driver-")
	if err != nil {
		return err
	}
	defer os.RemoveAll(state)
	// The driver contract requires higher call numbers than in any earlier run.
	node := drivers.Node{After: uint64(time.Now().UnixNano()), Host: "127.0.0.1", StateDir: state}
	handle, err := drivers.Open(address, node)
	if err != nil {
		return withCode(codeUsage, err)
	}
	defer handle.Close()
	d := handle.Driver
	dir, remove, err := s.directory()
	if err != nil {
		return withCode(codeUsage, err)
	}
	subject := drivertest.Subject{
		Driver: d, Dir: dir, Topic: s.topic, Patience: s.patience, Starts: handle.StartsService,
	}
	if builtin.Is(address) {
		// A standby has the port of its source, so it needs another address.
		if subject.Destination, err = builtin.NewAt(address, "127.0.0.2", state); err != nil {
			return errors.Join(err, remove())
		}
	}
	client := func(command string) func(context.Context, driver.Partition, string) error {
		if command == "" {
			return nil
		}
		return func(ctx context.Context, p driver.Partition, key string) error {
			_, err := execdriver.Run(ctx, command, p, key)
			return err
		}
	}
	subject.Write, subject.Read = client(s.write), client(s.read)
	if s.restart != "" {
		subject.Restart = func(ctx context.Context) error {
			_, err := execdriver.Run(ctx, s.restart, driver.Partition{Name: s.topic + "/0", Directory: dir + "/0"}, "")
			return err
		}
	}
	tried := 0
	failed, err := drivertest.Run(ctx, subject, func(r drivertest.Result) {
		if !r.LeftOut {
			tried++
		}
		a.showCheck(r)
	})
	if left, _ := os.ReadDir(dir); err != nil && len(left) > 0 {
		return fmt.Errorf("%w; its files are left in %s", err, dir)
	}
	if err := errors.Join(err, remove()); err != nil {
		return err
	}
	if failed > 0 {
		return withCode(codeRefused, fmt.Errorf("%d of %s failed: do not move data with this driver yet",
			failed, plural(tried, "check")))
	}
	cmdline.Fprintf(a.stdout, "%s passed\n", plural(tried, "check"))
	return nil
}

func (a *app) showCheck(r drivertest.Result) {
	switch {
	case r.LeftOut:
		cmdline.Fprintf(a.stdout, "not tried  %s: %s\n", r.Check, r.Problem)
	case r.Failed():
		cmdline.Fprintf(a.stdout, "FAILED     %s: %s\n           why it matters: %s\n", r.Check, r.Problem, r.Why)
	default:
		cmdline.Fprintf(a.stdout, "ok         %s\n", r.Check)
	}
	if r.Warning != "" {
		cmdline.Fprintf(a.stdout, "           warning: %s\n", r.Warning)
	}
}

// directory returns an empty directory for the test, and a function that cleans it up.
func (s storeTest) directory() (dir string, remove func() error, err error) {
	if s.dir == "" {
		if dir, err = os.MkdirTemp("", "naradctl-plane-store-test-"); err != nil {
			return "", nil, err
		}
		// A service that runs as another user must be able to enter the directory.
		return dir, func() error { return os.RemoveAll(dir) }, os.Chmod(dir, 0o755)
	}
	if dir, err = filepath.Abs(s.dir); err != nil {
		return "", nil, err
	}
	entries, err := os.ReadDir(dir)
	switch {
	case errors.Is(err, fs.ErrNotExist):
		return dir, func() error { return os.RemoveAll(dir) }, os.MkdirAll(dir, 0o755)
	case err == nil && len(entries) > 0:
		err = fmt.Errorf("%s is not empty: the test needs an empty scratch directory", dir)
	}
	return dir, func() error {
		made, err := filepath.Glob(filepath.Join(dir, "*"))
		for _, path := range made {
			err = errors.Join(err, os.RemoveAll(path))
		}
		return err
	}, err
}

func (a *app) storeAdoptCommand() *cobra.Command {
	req := &planev1.AdoptDirectoryRequest{}
	var rules ruleFlags
	var shards string
	cmd := &cobra.Command{
		Use:   "adopt TOPIC --store STORE (--node NODE [--dir DIRECTORY] | --shards FILE)",
		Short: "Manage an existing service as a partition, or import shards as a topic",
		Long: `Make the data directory of a running service the only partition of a new topic. Nothing is copied or
renamed, and the service keeps running. From then on the service moves when its node is drained, with
"cluster move start", or for balance unless --balance is off.

A built-in driver finds the directory if the node runs exactly one server that is not adopted yet.
Otherwise the command lists the servers, and --dir selects one.

Output lines that start with "before a move" would block a move, but not the adoption. A fix that is
always safe follows as "run:". Any other fix follows as "choice:", with its effect. --dry-run prints
these lines without adopting. Adoption is idempotent, and the default --timeout is 5m.

A directory that no process uses is refused, because it may be a stale copy. If the service is
stopped, --start has the agent start it.

Use --keep-unit for a PostgreSQL, Redis or Valkey that runs in its package's systemd unit. The server
then runs in that unit on every host, with the same paths for its data, configuration and logs.

Otherwise the agent runs the service after a move, and the data goes to the new node's stores_dir. With
--keep-path the data has the same path on every host, which backup and archiving tools usually depend
on. A Compose project always keeps its path.

--shards imports many directories as one topic. FILE has one line "INDEX NODE DIRECTORY" for each
index from 0, up to 10,000 shards, as plain text or CSV. Every shard is checked first, and any problem
prevents the whole import. The command waits until all shards are open. Balancing starts off, and an
external driver needs no --start. See docs/import.md.

"store release" undoes the adoption.`,
		Example: `  naradctl-plane store adopt shop --store postgresql --node node-1 --keep-unit
  naradctl-plane store adopt redis-main --store redis --node node-1 --dir /var/lib/redis --keep-unit
  naradctl-plane store adopt cloud --store compose --node app-1 --dir /srv/cloud
  naradctl-plane store adopt users --store kv --shards shards.csv --dry-run`,
		RunE: func(cmd *cobra.Command, args []string) error {
			req.Require, req.Balance, req.MaxPause = rules.constraints(), rules.balance, rules.maxPause
			req.Topic, req.Directory = args[0], cluster.CleanDirectory(req.GetDirectory())
			if cmd.Flags().Changed("shards") {
				return a.importShards(cmd, req, shards)
			}
			for _, f := range []struct{ name, value string }{{"--store", req.GetStore()}, {"--node", req.GetNodeId()}} {
				if f.value == "" {
					return withCode(codeUsage, errors.New(f.name+" is missing"))
				}
			}
			// An empty variable in a script must not select a server, and a stopped one cannot be found.
			if req.GetDirectory() == "" && (cmd.Flags().Changed("dir") || req.GetStart()) {
				return withCode(codeUsage, errors.New("--dir is missing"))
			}
			if !a.timeoutSet {
				a.timeout = openWait
			}
			if err := a.checkPlacementSupport(cmd.Context(), rules.given()); err != nil {
				return err
			}
			if err := a.checkDirectorySupport(cmd.Context(), req.GetKeepPath()); err != nil {
				return err
			}
			if req.GetKeepUnit() {
				if err := a.checkLevel(cmd.Context(), feature.KeptUnit, "--keep-unit"); err != nil {
					return err
				}
			}
			m, err := call(cmd.Context(), a, clients.AdoptDirectory, req)
			if err != nil {
				return withBlockers(err)
			}
			if !req.GetDryRun() && len(m.GetUsers()) > 0 {
				a.awaitTakeover(cmd.Context(), &planev1.Partition{TopicId: m.GetTopic().GetTopicId()})
			}
			return a.print(m, func(w io.Writer) { adopted(w, req, m) })
		},
	}
	a.clientFlags(cmd)
	f := cmd.Flags()
	f.StringVar(&req.Store, "store", "",
		"store whose driver manages the service (see: naradctl-plane cluster members -o wide)")
	f.StringVar(&req.NodeId, "node", "", "node that has the directory")
	f.StringVar(&req.Directory, "dir", "", "absolute path of the data directory (default: the directory of the "+
		"node's only unadopted server)")
	f.StringVar(&shards, "shards", "", "file that lists the index, node and directory of each shard, or - for stdin")
	f.BoolVar(&req.DryRun, "dry-run", false, "only run the checks, and list what would block a move")
	rules.register(cmd)
	f.BoolVar(&req.KeepUnit, "keep-unit", false,
		"run the database in its package's systemd unit on every host; implies --keep-path")
	f.BoolVar(&req.KeepPath, "keep-path", false, "have moves put the data at the same path on the new host")
	f.BoolVar(&req.Start, "start", false, "have the agent start a service that is stopped")
	return cmd
}

// takeoverWait bounds the wait for an agent to take over a running service.
const takeoverWait = 10 * time.Second

// awaitTakeover waits until the agent has recorded how to restart an adopted service. The adoption has succeeded in any
// case, and status reports an agent that cannot open the partition.
func (a *app) awaitTakeover(ctx context.Context, p *planev1.Partition) {
	ctx, cancel := context.WithTimeout(ctx, takeoverWait)
	defer cancel()
	for {
		m, err := a.readMove(ctx, p, 0)
		if err != nil || m.GetAssignment() == nil || m.GetAssignment().GetOpened() ||
			!backoff.Sleep(ctx, pollInterval/10) {
			return
		}
	}
}

func adopted(w io.Writer, req *planev1.AdoptDirectoryRequest, m *planev1.AdoptDirectoryResponse) {
	state, use := "is the partition "+cluster.FormatPartition(req.GetTopic(), 0), "no process uses it"
	if m.GetRevision() == 0 {
		state = "can be adopted"
	}
	if len(m.GetUsers()) > 0 {
		use = strings.Join(m.GetUsers(), ", ") + " uses it"
	} else if req.GetStart() {
		use = "the agent starts its service"
	}
	cmdline.Fprintf(w, "%s on %s %s; %s\n", cmp.Or(m.GetDirectory(), req.GetDirectory()), req.GetNodeId(), state, use)
	printBalancing(w, m.GetTopic())
	if unit := m.GetTopic().GetUnit(); unit != "" {
		cmdline.Fprintf(w, "it runs in %s on every host\n", unit)
	} else if m.GetUnit() != "" {
		cmdline.Fprintf(w, "note: after a move the agent runs it, instead of %s; to keep that unit, adopt it with "+
			"--keep-unit\n", m.GetUnit())
	}
	for _, h := range m.GetHindrances() {
		if !hasStep(m.GetSteps(), h) {
			cmdline.Fprintf(w, "before a move: %s\n", h)
		}
	}
	printSteps(w, "before a move: ", m.GetSteps())
}

func (a *app) storeReleaseCommand() *cobra.Command {
	cmd := &cobra.Command{
		Use:   "release TOPIC",
		Short: "Stop managing a topic and keep its files",
		Long: `Stop managing a store's topic. Its services keep running on their current nodes, and the command prints
their directories. Keep these directories when you remove the agent. For PostgreSQL and Redis, the output
includes the commands that make each server start at boot. For other services, it includes the commands
that enable their units again.
Routers drop the topic, so first point your proxy or clients at the services.

An external driver serves only while an agent manages it, so its partitions are closed, and nothing
serves their files afterwards. "store adopt --shards" imports the directories again.

The command first waits up to a minute for the audit of a recent move. It names each old copy that may
have data which the services lack. Such a copy stays, and is reported, until you discard it.

To stop the services instead, use "topic delete".`,
		Example: "  naradctl-plane store release redis-main",
		RunE: func(cmd *cobra.Command, args []string) error {
			if !a.timeoutSet {
				a.timeout = openWait // right after a move, a Redis may still have to write a snapshot
			}
			req := &planev1.ReleaseDirectoryRequest{Topic: args[0]}
			err := suggestLocal(withBlockers(show(cmd.Context(), a, clients.ReleaseDirectory,
				req, func(w io.Writer, m *planev1.ReleaseDirectoryResponse) {
					for i, d := range m.GetDirectories() {
						cmdline.Fprintf(w, "%s is released: %s on %s\n",
							cluster.FormatPartition(args[0], uint32(i)), d.GetDirectory(), d.GetNodeId())
						printSteps(w, "", d.GetSteps())
					}
					for _, k := range m.GetKeptCopies() {
						cmdline.Fprintf(a.stderr, "warning: %s; it may have data that the released service lacks, so "+
							"check it before you discard it\n", describeCopy(k))
					}
					if slices.ContainsFunc(m.GetDirectories(), (*planev1.ReleasedDirectory).GetClosed) {
						cmdline.Fprintln(w, "the driver has closed these partitions: their files are kept, and "+
							"nothing serves them")
						return
					}
					cmdline.Fprintln(a.stderr,
						"note: routers no longer serve this topic; point proxies directly at its services")
				})))
			if err == nil {
				a.warnKept(cmd.Context(), "and keeps forwarding to the service's last host until you remove the proxy",
					func(_, topic string) bool { return topic == args[0] })
			}
			return err
		},
	}
	a.clientFlags(cmd)
	return cmd
}

// openWait bounds the inspection of a backup, and then the start of its service, unless --timeout was given.
const openWait = 5 * time.Minute

// printUndoDelete explains what happens to the data of a deleted topic that was adopted.
func printUndoDelete(w io.Writer, m *planev1.DeleteTopicResponse) {
	t := m.GetTopic()
	if m.GetRemovedBeforeRestore() && t.GetStore() != "" {
		cmdline.Fprintln(w,
			"the topic had already been deleted or released before the restore; a released service keeps running")
		return
	}
	if t.GetImported() {
		cmdline.Fprintf(w, "its shards are being closed, and stay quarantined\n  find them:  %s (skip those marked as "+
			"outdated)\n  undo:       %s\n  erase one:  %s\n", cmdline.PartitionCopies,
			cmdline.StoreAdopt.With(t.GetName(), "--store", t.GetStore(), "--shards", "FILE", "--start"),
			cmdline.PartitionDiscard.With(t.GetName()+"/0", "--from", "NODE"))
	}
	if t.GetAdopted() == nil {
		return
	}
	cmdline.Fprintf(w, "its service is being stopped, and the adopted data stays quarantined\n  find it:   %s (skip "+
		"those marked as outdated)\n  undo:      %s\n  erase it:  %s\n", cmdline.PartitionCopies,
		cmdline.StoreAdopt.With(t.GetName(), "--store", t.GetStore(), "--node", "NODE",
			"--dir", "DIRECTORY", "--start"),
		cmdline.PartitionDiscard.With(t.GetName()+"/0", "--from", "NODE"))
}
