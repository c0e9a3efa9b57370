// Package harness runs a real cluster for tests, benchmarks and demos: separate processes on loopback, real disks and
// real signals. Producers and consumers keep a ledger of records, and watchers check for duplicate owners.
//
// It uses the product only through its binaries and its API.
package harness

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/naradctl/naradctl-plane/internal/backoff"
	planev1 "github.com/naradctl/naradctl-plane/proto/naradplane/v1"
)

// Options configure a cluster. Zero values are defaults.
type Options struct {
	// Dir holds everything.
	Dir string
	// Release and Faults are the two binaries. Faults may be empty when no fault point is used.
	Release, Faults string
	// Controllers is the number of controllers; zero means 3.
	Controllers int
	// Etcd holds the URLs of an etcd backend. If it is empty, the controllers use Raft.
	Etcd []string
	// ControllerArgs and AgentArgs are added to every command line.
	ControllerArgs, AgentArgs []string
	// Env is each daemon's initial Process.Env.
	Env []string
	// Secured gives each daemon its own host and certificate, and enforces access control before any agent joins.
	// The Dialer then authenticates as an admin.
	Secured bool
	// Dialer reaches the daemons; nil means a new one for plain HTTP.
	*Dialer
	// Debug makes each daemon serve profiles at its Process.Debug.
	Debug bool
	// KeepDiskMarks makes Start leave high_disk_percent unchanged. The test must then control the usage of every
	// agent's disk.
	KeepDiskMarks bool
	// FaultsFor selects the processes that run the binary with fault points; nil selects none.
	FaultsFor func(name string) bool
	// Place overrides a process's default placement, which is a free loopback address and a directory in Dir.
	Place func(name string) (Placement, error)
}

// Placement is where a daemon runs.
type Placement struct {
	// Listen is what it binds and Advertise what others dial.
	Listen, Advertise string
	DataDir           string
	// Start starts the process; nil means exec.Cmd.Start.
	Start func(*exec.Cmd) error
}

// Cluster is a set of daemons.
type Cluster struct {
	Options
	Controllers []*Process
	Agents      []*Process
	API         *API

	ca *Authority // of a secured cluster
}

// New prepares the controllers of a cluster; Start runs them.
func New(opts Options) (*Cluster, error) {
	if opts.Controllers == 0 {
		opts.Controllers = 3
	}
	if opts.Dialer == nil {
		opts.Dialer = new(Dialer)
	}
	c := &Cluster{Options: opts}
	if err := c.createCA(); err != nil {
		return nil, err
	}
	var peers []string
	for i := range opts.Controllers {
		p, err := c.process(fmt.Sprintf("ctl-%d", i+1))
		if err != nil {
			return nil, err
		}
		peers = append(peers, p.Name+"="+p.Address)
		c.Controllers = append(c.Controllers, p)
	}
	for _, p := range c.Controllers {
		p.Args = c.controllerArgs(p, c.discoveryArgs("--peers", peers)...)
	}
	c.API = c.NewAPI(c.ControllerAddresses())
	return c, nil
}

func (c *Cluster) process(name string) (*Process, error) {
	place, err := c.place(name)
	if err != nil {
		return nil, err
	}
	p := &Process{Name: name, Address: place.Advertise, Listen: place.Listen, DataDir: place.DataDir,
		Spawn: place.Start, Binary: c.Release, LogPath: filepath.Join(c.Dir, "logs", name+".log"), dialer: c.Dialer,
		Env: slices.Clone(c.Env)}
	if c.FaultsFor != nil && c.FaultsFor(name) {
		p.Binary = c.Faults
	}
	if c.Debug {
		p.Debug = FreeAddress()
	}
	return p, c.Certify(p)
}

func (c *Cluster) place(name string) (p Placement, err error) {
	if c.Place != nil {
		p, err = c.Place(name)
	}
	if err == nil && p.Listen == "" {
		p.Listen = FreeAddress()
		if c.Secured {
			p.Listen = FreeHostAddress()
		}
		p.Advertise = p.Listen
	}
	p.DataDir = cmp.Or(p.DataDir, filepath.Join(c.Dir, name))
	return p, err
}

// placementArgs returns a daemon's address and directory flags.
func placementArgs(p *Process) []string {
	args := []string{"--listen", p.Listen, "--data-dir", p.DataDir}
	if p.Listen != p.Address {
		args = append(args, "--advertise", p.Address)
	}
	if p.Debug != "" {
		args = append(args, "--debug-listen", p.Debug)
	}
	return args
}

// discoveryArgs returns the flags with which a controller finds its peers or etcd.
func (c *Cluster) discoveryArgs(flag string, others []string) []string {
	if len(c.Etcd) > 0 {
		return []string{"--backend", "etcd", "--etcd-endpoints", strings.Join(c.Etcd, ",")}
	}
	return []string{flag, strings.Join(others, ",")}
}

func (c *Cluster) controllerArgs(p *Process, extra ...string) []string {
	return slices.Concat([]string{"controller", "--name", p.Name}, placementArgs(p), c.tlsArgs(p), extra,
		c.ControllerArgs)
}

// ControllerAddresses lists the controllers' addresses.
func (c *Cluster) ControllerAddresses() []string { return Addresses(c.Controllers) }

// AgentAddresses lists the agents' addresses.
func (c *Cluster) AgentAddresses() []string { return Addresses(c.Agents) }

// Addresses returns the advertised addresses of processes.
func Addresses(ps []*Process) (out []string) {
	for _, p := range ps {
		out = append(out, p.Address)
	}
	return out
}

// Start runs all controllers, waits until one leads, and turns the disk marks off.
func (c *Cluster) Start(ctx context.Context) error {
	for _, p := range c.Controllers {
		if err := p.Start(); err != nil {
			return err
		}
	}
	err := Poll(ctx, "a controller leads", func() error {
		for _, p := range c.Controllers {
			if !p.Running() {
				return Fatal(fmt.Errorf("%s ended: %v\n%s", p.Name, p.Err(), p.LogTail(2000)))
			}
		}
		attempt, cancel := context.WithTimeout(ctx, time.Second)
		defer cancel()
		s, err := c.API.Status(attempt)
		return errors.Join(err, Check(s.GetLeader() != "", "no leader"))
	})
	if err == nil && !c.KeepDiskMarks {
		err = c.TurnDiskMarksOff(ctx)
	}
	if err != nil {
		return err
	}
	return c.enforceAccess(ctx)
}

// TurnDiskMarksOff limits disks only by their free bytes, so that a test does not depend on how full the host's disk
// is. Controllers before 0.10 still balance only onto disks that are at most 95 % full.
func (c *Cluster) TurnDiskMarksOff(ctx context.Context) error {
	return Poll(ctx, "the disk marks are off", func() error {
		return c.API.UpdateSettings(ctx, &planev1.Settings{HighDiskPercent: new(uint32(100))})
	})
}

// AddController prepares and starts a controller that joins.
func (c *Cluster) AddController(name string) (*Process, error) {
	p, err := c.process(name)
	if err != nil {
		return nil, err
	}
	p.Args = c.controllerArgs(p, c.discoveryArgs("--join", c.ControllerAddresses())...)
	ctx, cancel := context.WithTimeout(context.Background(), time.Minute)
	defer cancel()
	if err := c.Admit(ctx, p); err != nil {
		return nil, err
	}
	c.Controllers = append(c.Controllers, p)
	c.API.SetAddresses(c.ControllerAddresses())
	return p, p.Start()
}

// PrepareAgent adds an agent without admitting or starting it.
func (c *Cluster) PrepareAgent(name string, extra ...string) (*Process, error) {
	p, err := c.process(name)
	if err != nil {
		return nil, err
	}
	if !slices.Contains(extra, "--controllers") {
		extra = append(extra, "--controllers", strings.Join(c.ControllerAddresses(), ","))
	}
	p.Args = slices.Concat([]string{"agent", "--node-id", name}, placementArgs(p), c.tlsArgs(p), extra, c.AgentArgs)
	c.Agents = append(c.Agents, p)
	return p, nil
}

// AddAgent prepares, admits and starts an agent, and waits until it is a living member.
func (c *Cluster) AddAgent(ctx context.Context, name string, extra ...string) (*Process, error) {
	p, err := c.PrepareAgent(name, extra...)
	if err != nil {
		return nil, err
	}
	if err := c.Admit(ctx, p); err != nil {
		c.Agents = c.Agents[:len(c.Agents)-1]
		return nil, err
	}
	if err := p.Start(); err != nil {
		return nil, err
	}
	return p, c.WaitReady(ctx, p)
}

// AddAgents adds agent-1 to agent-n.
func (c *Cluster) AddAgents(ctx context.Context, n int) error {
	for i := range n {
		if _, err := c.AddAgent(ctx, fmt.Sprintf("agent-%d", i+1)); err != nil {
			return err
		}
	}
	return nil
}

// CLI runs a command of the release binary against the cluster, and returns what it printed.
func (c *Cluster) CLI(ctx context.Context, args ...string) (string, error) {
	text, err := exec.CommandContext(ctx, c.Release,
		append(args, c.Reach(c.ControllerAddresses()...)...)...).CombinedOutput()
	if err != nil {
		err = fmt.Errorf("%s: %w\n%s", strings.Join(args, " "), err, text)
	}
	return string(text), err
}

// OneState waits until the controllers are at the same revision, and returns it with their state hash. Different hashes
// after the same entry are an error.
func OneState(ctx context.Context, controllers []*Process) (revision uint64, hash string, err error) {
	var last stateMismatch
	err = Poll(ctx, "the controllers have one state", func() (err error) {
		revision, hash, err = stateOf(ctx, controllers)
		// A hash may be newer than the index that is reported with it, so a mismatch must be seen twice.
		if m, ok := errors.AsType[stateMismatch](err); ok {
			if m == last {
				return Fatal(err)
			}
			last = m
		}
		return err
	})
	return revision, hash, err
}

// stateMismatch reports two controllers whose states differ after the same entry.
type stateMismatch struct {
	names, hashes [2]string
	index         uint64
}

func (m stateMismatch) Error() string {
	return fmt.Sprintf("%s and %s have different states after entry %d", m.names[0], m.names[1], m.index)
}

func stateOf(ctx context.Context, controllers []*Process) (revision uint64, hash string, err error) {
	answers := make([]*planev1.GetControllerStateResponse, len(controllers))
	g, gctx := errgroup.WithContext(ctx) // concurrently, because the state may be changing
	for i, p := range controllers {
		g.Go(func() (err error) {
			answers[i], err = p.dialer.ClientsOf(p.Address).GetControllerState(gctx,
				&planev1.GetControllerStateRequest{StateHash: true})
			return err
		})
	}
	if err := g.Wait(); err != nil {
		return 0, "", err
	}
	first := answers[0]
	for i, a := range answers {
		switch {
		case a.GetRevision() != first.GetRevision():
			err = errors.Join(err, fmt.Errorf("%s is at revision %d, %s at %d",
				controllers[0].Name, first.GetRevision(), controllers[i].Name, a.GetRevision()))
		case a.GetStateHash() == first.GetStateHash():
		case a.GetAppliedIndex() != first.GetAppliedIndex(): // events can be added without a new revision
			err = errors.Join(err, fmt.Errorf("%s is at entry %d, %s at %d",
				controllers[0].Name, first.GetAppliedIndex(), controllers[i].Name, a.GetAppliedIndex()))
		default:
			return 0, "", stateMismatch{
				names:  [2]string{controllers[0].Name, controllers[i].Name},
				hashes: [2]string{first.GetStateHash(), a.GetStateHash()}, index: a.GetAppliedIndex(),
			}
		}
	}
	return first.GetRevision(), first.GetStateHash(), err
}

// Logs returns the tail of each daemon's log.
func (c *Cluster) Logs() string {
	var out strings.Builder
	for _, p := range slices.Concat(c.Controllers, c.Agents) {
		fmt.Fprintf(&out, "=== %s (running: %t, %v)\n%s\n", p.Name, p.Running(), p.Err(), p.LogTail(4000))
	}
	return out.String()
}

// WaitReady waits until a daemon's /readyz answers 200.
func (c *Cluster) WaitReady(ctx context.Context, p *Process) error {
	w := c.wire()
	return p.waitFor(ctx, w.brief, w.scheme+"://"+p.Address+"/readyz")
}

// StartAgain starts daemons that have ended, and waits until each is ready.
func (c *Cluster) StartAgain(ctx context.Context, ended ...*Process) error {
	for _, p := range ended {
		if err := errors.Join(p.Start(), c.WaitReady(ctx, p)); err != nil {
			return err
		}
	}
	return nil
}

// Process returns a daemon by its name; nil when there is none.
func (c *Cluster) Process(name string) *Process {
	for _, p := range slices.Concat(c.Controllers, c.Agents) {
		if p.Name == name {
			return p
		}
	}
	return nil
}

// Stop stops the agents and then the controllers. The error names those that did not stop in time.
func (c *Cluster) Stop() error {
	var errs []error
	for _, list := range [][]*Process{c.Agents, c.Controllers} {
		results := make(chan error, len(list))
		for _, p := range list {
			go func() { results <- p.Stop(15 * time.Second) }()
		}
		for range list {
			errs = append(errs, <-results)
		}
	}
	return errors.Join(errs...)
}

// KillAll ends all daemons at once.
func (c *Cluster) KillAll() {
	for _, p := range slices.Concat(c.Agents, c.Controllers) {
		_ = p.Kill()
	}
}

type fatalError struct{ error }

// Fatal wraps an error so that Poll stops retrying.
func Fatal(err error) error { return fatalError{err} }

// Check returns nil if ok, and the formatted error otherwise.
func Check(ok bool, format string, args ...any) error {
	if ok {
		return nil
	}
	return fmt.Errorf(format, args...)
}

// Poll calls fn until it returns nil or a Fatal error, or ctx ends. On timeout it reports fn's last error.
func Poll(ctx context.Context, what string, fn func() error) error {
	for began := time.Now(); ; {
		called := time.Now()
		err := fn()
		var fatal fatalError
		switch {
		case err == nil:
			return nil
		case errors.As(err, &fatal):
			return fmt.Errorf("%s: %w", what, fatal.error)
		}
		if !backoff.Sleep(ctx, pollPause(time.Since(called), time.Since(began))) {
			return fmt.Errorf("%s: %w: %w", what, ctx.Err(), err)
		}
	}
}

// pollPause returns the pause after a check that took cost, in a wait that has lasted waited. A cheap check is repeated
// often, so that it sees short states. One that starts the CLI would otherwise keep half a CPU busy during a long wait.
func pollPause(cost, waited time.Duration) time.Duration {
	return max(50*time.Millisecond, min(4*cost, waited/2, 400*time.Millisecond))
}

// Main builds the release binary and, unless faults is nil, the one with fault points, and then runs a package's tests.
// See Build for using prebuilt binaries.
func Main(m interface{ Run() int }, release, faults *string) int {
	dir, err := os.MkdirTemp("", "naradctl-plane-test-")
	if err == nil {
		defer os.RemoveAll(dir)
		*release, err = Build(dir, "")
	}
	if err == nil && faults != nil {
		*faults, err = Build(dir, "faults")
	}
	if err != nil {
		fmt.Fprintln(os.Stderr, err)
		return 1
	}
	return m.Run()
}

// Build builds the product with a build tag, or none, into a directory, unless the environment names a binary.
func Build(dir, tag string) (string, error) {
	named := map[string]string{"": "CLUSTER_TEST_RELEASE", "faults": "CLUSTER_TEST_FAULTS"}[tag]
	if binary := os.Getenv(named); binary != "" {
		return binary, nil
	}
	binary := filepath.Join(dir, "naradctl-plane"+tag)
	cmd := exec.Command("go", "build", "-tags", tag, "-o", binary,
		"github.com/naradctl/naradctl-plane/cmd/naradctl-plane")
	cmd.Env = append(os.Environ(), "CGO_ENABLED=0")
	if text, err := cmd.CombinedOutput(); err != nil {
		return "", fmt.Errorf("build: %w\n%s", err, text)
	}
	return binary, nil
}

// Binaries makes each non-empty path absolute and checks that it exists.
func Binaries(paths ...*string) error {
	for _, p := range paths {
		if *p == "" {
			continue
		}
		abs, err := filepath.Abs(*p)
		if err == nil {
			_, err = os.Stat(abs)
		}
		if err != nil {
			return fmt.Errorf("%w (make build build-faults makes the binaries)", err)
		}
		*p = abs
	}
	return nil
}
