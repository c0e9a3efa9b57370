package cli

import (
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/naradctl/naradctl-plane/driver"
	"github.com/naradctl/naradctl-plane/driver/drivertest"
	"github.com/naradctl/naradctl-plane/internal/cluster"
	"github.com/naradctl/naradctl-plane/internal/drivers"
	"github.com/naradctl/naradctl-plane/internal/drivers/execdriver"
	planev1 "github.com/naradctl/naradctl-plane/proto/naradplane/v1"
)

func (a *app) storeCommand() *cobra.Command {
	cmd := &cobra.Command{Use: "store", Short: "Adopt, release and replace services, and try the driver of a store"}
	cmd.AddCommand(a.storeAdoptCommand(), a.storeReleaseCommand(), a.storeReplaceCommand(), a.storeTestCommand())
	return cmd
}

// storeTest are the flags of store test.
type storeTest struct {
	dir, topic           string
	write, read, restart string
	patience             time.Duration
}

func (a *app) storeTestCommand() *cobra.Command {
	var s storeTest
	cmd := &cobra.Command{
		Use:   "test ADDRESS",
		Short: "Try a driver from outside, and say what would lose data",
		Long: `Try the driver of a store: opening, freezing and closing in any order and again, calls whose answers are
lost, a freeze under writes, a copy that must open and have everything, a crash. It uses partitions of its
own, and no cluster. Each line says what was tried, and for a failure what it would lead to.

ADDRESS is unix:/path of a socket, host:port on loopback, or exec:FILE with commands that start and stop a
service. The commands below are lines for sh, in which {partition}, {topic}, {index}, {directory} and {key}
stand for what they name. Without --write and --read nobody knows whether a copy has everything.

It ends with 0 when all that was tried is well, and with 3 when something is not.`,
		Example: `  naradctl-plane store test unix:/run/tenants.sock \
    --write 'curl -sf -d {key} http://127.0.0.1:8080/{partition}' \
    --read 'curl -sf http://127.0.0.1:8080/{partition} | grep -qw {key}'
  naradctl-plane store test exec:/etc/naradctl-plane/stores/redis.yaml --dir /var/lib/redis/test`,
		RunE: func(cmd *cobra.Command, args []string) error { return a.testStore(cmd.Context(), args[0], s) },
	}
	f := cmd.Flags()
	f.StringVar(&s.write, "write", "", "command that writes {key} as a client does, and succeeds when the store has acknowledged it")
	f.StringVar(&s.read, "read", "", "command that succeeds if a client finds {key}")
	f.StringVar(&s.restart, "restart", "", "command that kills the driver and starts it again")
	f.StringVar(&s.dir, "dir", "", "directory where the store can make others; it is made if need be, and removed at the end. By default one for temporary files")
	f.StringVar(&s.topic, "topic", "store-test", "topic of the partitions that the driver is asked for")
	f.DurationVar(&s.patience, "patience", time.Minute, "how long one call may take")
	return cmd
}

func (a *app) testStore(ctx context.Context, address string, s storeTest) error {
	state, err := os.MkdirTemp("", "naradctl-plane-driver-")
	if err != nil {
		return err
	}
	defer os.RemoveAll(state)
	// Later runs have higher numbers than earlier ones, as the driver wants it.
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
	subject := drivertest.Subject{Driver: d, Dir: dir, Topic: s.topic, Patience: s.patience, Starts: handle.StartsService}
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
		return fmt.Errorf("%w; see what is left in %s", err, dir)
	}
	if err := errors.Join(err, remove()); err != nil {
		return err
	}
	if failed > 0 {
		return withCode(codeRefused, fmt.Errorf("%d of %s failed: do not move data with this driver yet", failed, plural(tried, "check")))
	}
	fmt.Fprintf(a.stdout, "all is well with %s\n", plural(tried, "check"))
	return nil
}

func (a *app) showCheck(r drivertest.Result) {
	switch {
	case r.LeftOut:
		fmt.Fprintf(a.stdout, "not tried  %s: %s\n", r.Check, r.Problem)
	case r.Failed():
		fmt.Fprintf(a.stdout, "FAILED     %s: %s\n           why it matters: %s\n", r.Check, r.Problem, r.Why)
	default:
		fmt.Fprintf(a.stdout, "ok         %s\n", r.Check)
	}
}

// directory returns an empty one, and how to remove what was made.
func (s storeTest) directory() (dir string, remove func() error, err error) {
	if s.dir == "" {
		if dir, err = os.MkdirTemp("", "naradctl-plane-store-test-"); err != nil {
			return "", nil, err
		}
		// A service that runs as somebody else must get through.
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
		err = fmt.Errorf("%s is not empty: name a directory that the test may fill", dir)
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
	cmd := &cobra.Command{
		Use:   "adopt TOPIC --store STORE --node NODE --dir DIRECTORY",
		Short: "Make a running service's directory a partition, where it lies",
		Long: `Make the directory of a service that runs already the one partition of a new topic. Nothing is copied or
renamed, and the service runs on. From then on it moves like every partition: when its node is drained,
by "cluster move start", or, unless --balance is off, to balance the nodes that have the store.

Each line of the answer that begins with "before a move" is in the way of a move, and not of the adoption.
--dry-run prints them and changes nothing. Adopting again what is adopted does no harm.

A directory that no process uses is refused: it may be an old copy of the one that the service uses. If the
service is stopped, --start has the agent start it there.

"store release" is the way back.`,
		Example: `  naradctl-plane store adopt redis-main --store redis --node node-1 --dir /var/lib/redis --dry-run
  naradctl-plane store adopt redis-main --store redis --node node-1 --dir /var/lib/redis`,
		RunE: func(cmd *cobra.Command, args []string) error {
			for _, f := range []struct{ name, value string }{{"--store", req.GetStore()}, {"--node", req.GetNodeId()}, {"--dir", req.GetDirectory()}} {
				if f.value == "" {
					return withCode(codeUsage, errors.New(f.name+" is missing"))
				}
			}
			if !a.timeoutSet {
				a.timeout = openWait
			}
			if err := a.checkPlacementSupport(cmd.Context(), rules.given()); err != nil {
				return err
			}
			req.Require, req.Balance, req.MaxPause = rules.constraints(), rules.balance, rules.maxPause
			req.Topic, req.Directory = args[0], cluster.CleanDirectory(req.GetDirectory())
			return withBlockers(show(cmd.Context(), a, clients.AdoptDirectory, req, func(w io.Writer, m *planev1.AdoptDirectoryResponse) { adopted(w, req, m) }))
		},
	}
	a.clientFlags(cmd)
	f := cmd.Flags()
	f.StringVar(&req.Store, "store", "", "store whose driver serves it (see: naradctl-plane cluster members -o wide)")
	f.StringVar(&req.NodeId, "node", "", "node on whose host the directory is")
	f.StringVar(&req.Directory, "dir", "", "the directory's whole path on that host")
	f.BoolVar(&req.DryRun, "dry-run", false, "only say what would keep it from moving")
	rules.register(cmd)
	f.BoolVar(&req.Start, "start", false, "the service is stopped: have the agent start it in the directory")
	return cmd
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
	fmt.Fprintf(w, "%s on %s %s; %s\n", req.GetDirectory(), req.GetNodeId(), state, use)
	printBalancing(w, m.GetTopic())
	for _, h := range m.GetHindrances() {
		fmt.Fprintf(w, "before a move: %s\n", h)
	}
}

func (a *app) storeReleaseCommand() *cobra.Command {
	cmd := &cobra.Command{
		Use:   "release TOPIC",
		Short: "Give a store's partitions back, untouched",
		Long: `Forget a topic that a store keeps. Its services run on, and their files stay as they are, on the nodes that
own them now; the answer says where. Nobody but you starts, stops or moves them afterwards: have the host
start them at boot, and keep that directory when you remove the agent.

"topic delete" ends the services and removes the files instead.`,
		Example: "  naradctl-plane store release redis-main",
		RunE: func(cmd *cobra.Command, args []string) error {
			req := &planev1.ReleaseDirectoryRequest{Topic: args[0]}
			return withBlockers(show(cmd.Context(), a, clients.ReleaseDirectory, req, func(w io.Writer, m *planev1.ReleaseDirectoryResponse) {
				for i, d := range m.GetDirectories() {
					fmt.Fprintf(w, "%s is yours again: %s on %s\n", cluster.FormatPartition(args[0], uint32(i)), d.GetDirectory(), d.GetNodeId())
				}
			}))
		},
	}
	a.clientFlags(cmd)
	return cmd
}

// openWait bounds how long a store looks at a backup, and then opens it, unless --timeout was given.
const openWait = 5 * time.Minute

type replacement struct {
	*app
	req *planev1.ReplacePartitionRequest
	yes bool
}

func (a *app) storeReplaceCommand() *cobra.Command {
	r := &replacement{app: a, req: &planev1.ReplacePartitionRequest{}}
	cmd := &cobra.Command{
		Use:   "replace TOPIC/INDEX --node NODE (--dir DIRECTORY | --fresh)",
		Short: "Put a restored backup in the place of a partition whose host is lost",
		Long: `Make a directory, into which you have restored a backup, the partition from now on: its owner's host is gone,
and nobody else has its data. The files stay where they are, and the agent of that node starts the service there.

What clients wrote after the backup was made is lost. So the owner has to be dead, and its host off: two services
would take writes if that still runs. When it comes back all the same, its agent stops the service and sets the
copy aside, where it is kept until you remove it.

A node that lives and has lost the copy alone, or can't open it, gets the backup in the same way.
--fresh begins with nothing instead.`,
		Example: `  naradctl-plane store replace redis-main/0 --node node-2 --dir /var/lib/redis-restored --dry-run
  naradctl-plane store replace redis-main/0 --node node-2 --dir /var/lib/redis-restored`,
		RunE: onPartition(func(cmd *cobra.Command, p *planev1.Partition) error {
			r.req.Topic, r.req.Index = p.GetTopic(), p.GetIndex()
			switch {
			case r.req.GetNodeId() == "":
				return withCode(codeUsage, errors.New("--node is missing"))
			case r.req.GetFresh() == (r.req.GetDirectory() != ""):
				return withCode(codeUsage, errors.New("give either --dir, with the restored backup, or --fresh"))
			}
			r.req.Directory = cluster.CleanDirectory(r.req.GetDirectory())
			if !a.timeoutSet {
				a.timeout, a.timeoutSet = openWait, true
			}
			return r.run(cmd.Context(), cmd.InOrStdin())
		}),
	}
	a.clientFlags(cmd)
	f := cmd.Flags()
	f.StringVar(&r.req.NodeId, "node", "", "node on whose host the backup is, which becomes the owner")
	f.StringVar(&r.req.Directory, "dir", "", "the restored directory's whole path on that host")
	f.BoolVar(&r.req.Fresh, "fresh", false, "begin with nothing: there is no backup")
	f.BoolVar(&r.req.DryRun, "dry-run", false, "only say what would be lost, and whether the store can open the backup")
	f.BoolVarP(&r.yes, "yes", "y", false, "the owner's host is off: do not ask")
	return cmd
}

func (r *replacement) name() string {
	return cluster.FormatPartition(r.req.GetTopic(), r.req.GetIndex())
}

// what takes the partition's place.
func (r *replacement) what() string {
	if r.req.GetFresh() {
		return "an empty directory"
	}
	return r.req.GetDirectory()
}

func (r *replacement) run(ctx context.Context, in io.Reader) error {
	if !r.req.GetDryRun() && !r.yes && interactive(in, r.stderr) {
		if err := r.confirm(ctx, in); err != nil {
			return err
		}
		r.yes = true
	}
	r.req.Confirmed = r.yes
	m, err := call(ctx, r.app, clients.ReplacePartition, r.req)
	if err != nil {
		return withBlockers(err)
	}
	if m.GetRevision() != 0 {
		if err := r.opened(ctx, m.GetPartition()); err != nil {
			return err
		}
	}
	return r.print(m, func(w io.Writer) {
		if m.GetRevision() == 0 {
			r.foresee(w, m)
			fmt.Fprintln(w, "dry run: nothing was changed")
			return
		}
		fmt.Fprintf(w, "%s is %s on %s, and is served\n", r.name(), r.what(), r.req.GetNodeId())
		if m.GetPreviousOwner() != r.req.GetNodeId() {
			fmt.Fprintf(w, "when %s returns, what it has of it is set aside there\n", m.GetPreviousOwner())
		}
		r.later(w, m)
	})
}

func (r *replacement) confirm(ctx context.Context, in io.Reader) error {
	r.req.DryRun = true
	m, err := call(ctx, r.app, clients.ReplacePartition, r.req)
	r.req.DryRun = false
	if err != nil {
		return withBlockers(err)
	}
	r.foresee(r.stderr, m)
	question := "Is the host of " + m.GetPreviousOwner() + " off, and is what it had given up?"
	if m.GetPreviousOwner() == r.req.GetNodeId() {
		question = "Is what " + m.GetPreviousOwner() + " had given up?"
	}
	return confirm(in, r.stderr, question)
}

// foresee says what a replacement would mean.
func (r *replacement) foresee(w io.Writer, m *planev1.ReplacePartitionResponse) {
	had := ""
	if m.GetBytes() > 0 {
		had = ", " + size(m.GetBytes())
	}
	fmt.Fprintf(w, "%s is on %s%s; in its place would be %s on %s", r.name(), m.GetPreviousOwner(), had, r.what(), r.req.GetNodeId())
	switch {
	case r.req.GetFresh():
		fmt.Fprintln(w, "\nlost is everything in it")
	case len(m.GetUsers()) > 0:
		fmt.Fprintf(w, ", which %s uses\nlost is what clients wrote after the backup was made\n", strings.Join(m.GetUsers(), ", "))
	default:
		fmt.Fprintln(w, " (not checked yet: the store's check may modify it)\n"+
			"lost is what clients wrote after the backup was made")
	}
	if m.GetPreviousOwner() != r.req.GetNodeId() {
		fmt.Fprintf(w, "two services take writes if the host of %s still runs: switch it off first\n", m.GetPreviousOwner())
	}
	r.later(w, m)
}

// later is what to know beside that.
func (r *replacement) later(w io.Writer, m *planev1.ReplacePartitionResponse) {
	for _, n := range m.GetEarlierOwners() {
		fmt.Fprintf(w, "%s still has a copy from before %s moved away from there\n", n, r.name())
	}
	for _, h := range m.GetHindrances() {
		fmt.Fprintf(w, "before a move: %s\n", h)
	}
}

// opened returns when the new owner serves the partition.
func (r *replacement) opened(ctx context.Context, p *planev1.Partition) error {
	return r.await(ctx, func(ctx context.Context) (bool, error) {
		m, err := r.readMove(ctx, p, 0)
		return err == nil && m.GetAssignment().GetOpened(), err
	}, func(context.Context) error {
		return withCode(codeTimeout, fmt.Errorf("%s is %s on %s from now on, and is not served yet; see: naradctl-plane cluster status", r.name(), r.what(), r.req.GetNodeId()))
	})
}

// printUndoDelete explains what happens to the data of a deleted topic that was adopted.
func printUndoDelete(w io.Writer, t *planev1.Topic) {
	if t.GetAdopted() == nil {
		return
	}
	fmt.Fprintf(w, `its service is stopped, and the adopted data stays quarantined
  find it:   naradctl-plane cluster partition copies
  undo:      naradctl-plane store adopt %s --store %s --node NODE --dir DIRECTORY --start
  erase it:  naradctl-plane cluster partition discard %[1]s/0 --from NODE
`, t.GetName(), t.GetStore())
}
