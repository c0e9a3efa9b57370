package main

import (
	"context"
	_ "embed"
	"errors"
	"flag"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"sync/atomic"
	"time"

	"golang.org/x/sync/errgroup"
	"google.golang.org/protobuf/types/known/durationpb"

	planev1 "github.com/naradctl/naradctl-plane/proto/naradplane/v1"
	"github.com/naradctl/naradctl-plane/test/rig/harness"
)

const (
	partitions = 9
	// waitTimeout is the timeout of every wait. It is generous, for slow machines.
	waitTimeout = 60 * time.Second
	// refused is the exit code of a command that the cluster declined without changing anything.
	refused = 3
)

//go:embed RELEASES
var releases string

// upgradeAll upgrades two clusters per release under load: one with the leader last, and one with the leader first
// and TLS. Some daemons are downgraded along the way. A third cluster keeps its released agents and adds partitions.
func upgradeAll(ctx context.Context, args []string) error {
	flags := flag.NewFlagSet("upgrade", flag.ExitOnError)
	present := flags.String("present", "bin/naradctl-plane", "the present version's `binary`")
	old := flags.String("released", "", "upgrade only from this `binary`")
	built := flags.String("releases", "bin/releases", "the `directory` with a binary for each release")
	from := flags.String("from", releases, "the released `commits` to upgrade from, separated by spaces")
	keep := flags.Bool("keep", false, "keep the directories, for a look")
	secured := flags.Bool("tls", false, "use TLS with the leader last, too")
	parallel := flags.Int("parallel", 3, "how many releases are tested at a time")
	_ = flags.Parse(args) // exits on an error
	if *old == "" {
		return upgradeFromEach(ctx, *built, strings.Fields(*from), max(*parallel, 1), args)
	}
	dir, err := os.MkdirTemp("", "naradctl-plane-upgrade-")
	if err != nil {
		return err
	}
	if *keep {
		fmt.Println("directories and logs are in", dir)
	} else {
		defer os.RemoveAll(dir)
	}
	return upgradeFrom(ctx, *old, *present, dir, *secured)
}

// upgradeFromEach reruns this program with args for each release's binary in dir. It prints a release's output when its
// test ends, so that outputs do not interleave.
func upgradeFromEach(ctx context.Context, dir string, commits []string, parallel int, args []string) error {
	self, err := os.Executable()
	if err != nil {
		return err
	}
	if len(commits) == 0 {
		return errors.New("-from names no release")
	}
	failures := make([]error, len(commits))
	var group errgroup.Group
	group.SetLimit(parallel)
	for i, commit := range commits {
		group.Go(func() error {
			began, binary := time.Now(), filepath.Join(dir, commit)
			cmd := exec.CommandContext(ctx, self, slices.Concat([]string{"upgrade", "-released", binary}, args)...)
			cmd.Cancel = func() error { return cmd.Process.Signal(os.Interrupt) } // it must stop its daemons
			out, err := cmd.CombinedOutput()
			fmt.Printf("upgrade from %s, in %s:\n%s", commit, time.Since(began).Round(time.Second), out)
			if err != nil {
				failures[i] = fmt.Errorf("upgrade from %s: %w", commit, err)
			}
			return nil
		})
	}
	return errors.Join(group.Wait(), errors.Join(failures...))
}

func upgradeFrom(ctx context.Context, old, present, dir string, secured bool) error {
	if _, err := os.Stat(old); err != nil {
		return fmt.Errorf("%w (make upgrade builds the releases)", err)
	}
	sum := verdict{}
	for _, leaderFirst := range []bool{false, true} {
		u := &upgrade{
			old: old, present: present, leaderFirst: leaderFirst, secured: leaderFirst || secured,
			dir: filepath.Join(dir, map[bool]string{false: "last", true: "first"}[leaderFirst]),
		}
		sum.add(u.run(ctx))
	}
	growing := &upgrade{old: old, present: present, grows: true, dir: filepath.Join(dir, "growth")}
	sum.add(growing.run(ctx))
	fmt.Println(sum.String())
	if !sum.pass() {
		return errors.New("the upgrade is not safe")
	}
	return nil
}

// upgrade is the rolling upgrade of one cluster from a release to the current version.
type upgrade struct {
	old, present, dir string
	leaderFirst       bool
	secured           bool
	grows             bool // upgrade only the controllers, and add partitions
	cluster           *harness.Cluster
	ledger            *harness.Ledger
	load              *harness.Load
	owners            *harness.Owners
	moves             atomic.Int64
	problems          []string
}

func (u *upgrade) sayf(format string, args ...any) {
	fmt.Printf("%s  %s\n", time.Now().Format("15:04:05.0"), fmt.Sprintf(format, args...))
}

func (u *upgrade) run(ctx context.Context) verdict {
	ctx, cancel := context.WithTimeout(ctx, 10*time.Minute)
	defer cancel()
	err := u.start(ctx)
	if u.cluster != nil {
		defer u.cluster.KillAll()
	}
	if err == nil {
		err = u.underLoad(ctx)
	}
	if err == nil && u.grows {
		err = u.restoreBeforeGrowth(ctx)
	}
	if err != nil {
		u.problems = append(u.problems, err.Error())
	}
	v := verdict{moves: int(u.moves.Load()), problems: u.problems}
	if u.ledger != nil {
		v.tally(u.ledger.Tally())
	}
	if u.owners != nil {
		v.problems = append(v.problems, u.owners.Violations()...)
	}
	if len(v.problems) > 0 && u.cluster != nil {
		fmt.Print(u.cluster.Logs())
	}
	return v
}

func (u *upgrade) start(ctx context.Context) error {
	opts := harness.Options{
		Dir: u.dir, Release: u.old,
		ControllerArgs: []string{"--lease-ttl", "2s", "--dead-after", "10s", "--tick", "50ms", "--plan-interval", "1s"},
		AgentArgs:      []string{"--heartbeat-interval", "200ms", "--min-disk-free", "0"},
	}
	if u.secured {
		if err := opts.SecureWith(filepath.Join(u.dir, "certificates")); err != nil {
			return err
		}
	}
	var err error
	if u.cluster, err = harness.New(opts); err != nil {
		return err
	}
	if err := u.cluster.Start(ctx); err != nil {
		return err
	}
	if err := u.cluster.AddAgents(ctx, 3); err != nil {
		return err
	}
	err = u.cluster.API.UpdateSettings(ctx, &planev1.Settings{
		// This program starts all moves itself.
		RebalancePaused: new(true), RebalanceDelay: durationpb.New(100 * time.Millisecond),
		ReclaimAfter: durationpb.New(200 * time.Millisecond),
	})
	if err != nil {
		return err
	}
	if _, err := u.cluster.API.CreateTopic(ctx, topic, partitions); err != nil {
		return err
	}
	return u.cluster.API.AwaitOpen(ctx, topic)
}

// underLoad runs the upgrade with concurrent clients and moves, and then waits for both to stop.
func (u *upgrade) underLoad(ctx context.Context) error {
	u.ledger = harness.NewLedger()
	u.load = u.cluster.NewLoad(u.ledger, u.cluster.AgentAddresses())
	working, stop := context.WithCancel(ctx)
	u.owners = u.cluster.WatchOwners(working, u.cluster.ControllerAddresses())
	for i := range 2 {
		u.load.Consume(working, topic, "upgrade", i)
		u.load.Produce(ctx, harness.Producer{
			Topic: topic, Batch: 5, Size: 200, Pause: 10 * time.Millisecond, Start: i, Keys: 64,
		})
	}
	moving, rest := context.WithCancel(ctx)
	moved := make(chan struct{})
	go func() { defer close(moved); u.move(moving) }()
	scenario := u.upgradeEverything
	if u.grows {
		scenario = u.growWithOldAgents
	}
	err := scenario(ctx)
	rest()
	<-moved
	u.load.StopProducers()
	if err == nil {
		err = errors.Join(u.load.Drain(ctx), u.atRest(ctx))
	}
	if err == nil {
		_, _, err = harness.OneState(ctx, u.cluster.Controllers)
	}
	stop()
	u.load.WaitConsumers()
	u.owners.Wait()
	return errors.Join(err, u.load.FindLost(ctx, u.cluster.API))
}

// upgradeEverything replaces all daemons and finishes the upgrade. The CLI may be upgraded before or after the daemons,
// so it tests both.
func (u *upgrade) upgradeEverything(ctx context.Context) error {
	err := u.commands(ctx, u.present)
	if err == nil {
		err = u.replaceAll(ctx)
	}
	if err == nil {
		err = u.commands(ctx, u.old)
	}
	if err == nil {
		err = u.finish(ctx)
	}
	return err
}

// commands runs common CLI commands against daemons of the other version.
func (u *upgrade) commands(ctx context.Context, binary string) error {
	for _, line := range []string{
		"cluster status", "cluster members", "cluster moves --history", "cluster plan", "cluster settings get",
		"cluster settings set max_passes=21", "cluster events",
		"cluster controllers list", "cluster maintenance start agent-1", "cluster maintenance stop agent-1",
		"topic list", "topic describe " + topic,
		"topic create by-hand-" + filepath.Base(binary), "produce by-hand-" + filepath.Base(binary) + " hello",
		"consume by-hand-" + filepath.Base(binary) + " --group hand --ack --max 1",
	} {
		if out, err := u.command(ctx, binary, line).CombinedOutput(); err != nil {
			return fmt.Errorf("%s of the other version: %w: %s", line, err, out)
		}
	}
	return nil
}

// replaceAll replaces every daemon. With the leader last, controllers come before agents; with the leader first, after
// them.
func (u *upgrade) replaceAll(ctx context.Context) error {
	leader, err := u.cluster.API.Leader(ctx)
	if err != nil {
		return err
	}
	var followers, order []*harness.Process
	for _, p := range u.cluster.Controllers {
		if p.Name != leader {
			followers = append(followers, p)
		}
	}
	if u.leaderFirst {
		order = slices.Concat(u.cluster.Agents, []*harness.Process{u.cluster.Process(leader)}, followers)
	} else {
		order = slices.Concat(followers, []*harness.Process{u.cluster.Process(leader)}, u.cluster.Agents)
	}
	for i, p := range order {
		if err := u.replace(ctx, p, u.present); err != nil {
			return err
		}
		if err := u.versions(ctx, p); err != nil {
			return err
		}
		if err := u.useLevelTwo(ctx, p); err != nil {
			return err
		}
		// Also downgrade and upgrade again, once in a mixed tier and once in a fully upgraded one.
		if i == 1 || i == 4 {
			if err := errors.Join(u.replace(ctx, p, u.old), u.replace(ctx, p, u.present)); err != nil {
				return err
			}
		}
	}
	return nil
}

// useLevelTwo checks that a mixed cluster keeps the features of level 2, if the release has them.
func (u *upgrade) useLevelTwo(ctx context.Context, replaced *harness.Process) error {
	// The first release has no such command.
	if exec.CommandContext(ctx, u.old, "cluster", "access", "calls").Run() != nil {
		return nil
	}
	for _, line := range []string{
		"cluster access grant after-" + replaced.Name + " --role viewer --token",
		"topic create copy-" + replaced.Name + " --follow by-hand-" + filepath.Base(u.present),
		// An older leader may place it on its parent's node, which the status would report.
		"topic delete --yes copy-" + replaced.Name,
	} {
		if err := u.runPresent(ctx, line); err != nil {
			return fmt.Errorf("after replacing %s: %w", replaced.Name, err)
		}
	}
	return nil
}

// finish raises the feature level and checks that the cluster stays healthy.
func (u *upgrade) finish(ctx context.Context) error {
	if err := u.runPresent(ctx, "cluster upgrade --finish"); err != nil {
		return err
	}
	return u.awaitHealthy(ctx)
}

// runPresent runs a command and repeats it while it is refused: a new leader refuses features until every daemon has
// reported its version.
func (u *upgrade) runPresent(ctx context.Context, line string) error {
	ctx, cancel := context.WithTimeout(ctx, waitTimeout)
	defer cancel()
	return harness.Poll(ctx, line, func() error {
		out, err := u.command(ctx, u.present, line).CombinedOutput()
		if err == nil {
			return nil
		}
		err = fmt.Errorf("%w: %s", err, out)
		if exit, ok := errors.AsType[*exec.ExitError](err); ok && exit.ExitCode() == refused {
			return err
		}
		return harness.Fatal(err)
	})
}

// versions checks that "cluster upgrade" works at an upgraded controller, whichever version leads.
func (u *upgrade) versions(ctx context.Context, p *harness.Process) error {
	if !slices.Contains(u.cluster.Controllers, p) {
		return nil
	}
	out, err := exec.CommandContext(ctx, u.present,
		append([]string{"cluster", "upgrade"}, u.cluster.Reach(p.Address)...)...).CombinedOutput()
	if err != nil {
		return fmt.Errorf("cluster upgrade at %s: %w: %s", p.Name, err, out)
	}
	return nil
}

// replace restarts a daemon with another binary, and waits until it serves and moves complete again.
func (u *upgrade) replace(ctx context.Context, p *harness.Process, binary string) error {
	ctx, cancel := context.WithTimeout(ctx, waitTimeout)
	defer cancel()
	version := map[string]string{u.old: "released", u.present: "present"}[binary]
	began := time.Now()
	if err := p.Stop(20 * time.Second); err != nil {
		return fmt.Errorf("%s, before it is replaced by the %s version: %w", p.Name, version, err)
	}
	p.Binary = binary
	if err := p.Start(); err != nil {
		return err
	}
	if err := u.cluster.WaitReady(ctx, p); err != nil {
		return fmt.Errorf("%s of the %s version: %w", p.Name, version, err)
	}
	ended := u.moves.Load()
	err := harness.Poll(ctx, "moves go on with "+p.Name+" of the "+version+" version", func() error {
		if n := u.moves.Load() - ended; n < 2 {
			return fmt.Errorf("%d have ended since", n)
		}
		return nil
	})
	if err == nil {
		// Both versions must derive the same state from the same commands.
		_, _, differ := harness.OneState(ctx, u.cluster.Controllers)
		err = errors.Join(differ, u.awaitHealthy(ctx))
	}
	u.sayf("%s runs the %s version after %s; %d moves so far",
		p.Name, version, time.Since(began).Round(100*time.Millisecond), u.moves.Load())
	return err
}

// awaitHealthy waits until the status is OK or MOVING. Mixed versions are not a problem.
func (u *upgrade) awaitHealthy(ctx context.Context) error {
	return harness.Poll(ctx, "the status is calm", func() error {
		s, err := u.cluster.API.Status(ctx)
		if err != nil {
			return err
		}
		if v := s.GetVerdict(); v > planev1.ClusterVerdict_CLUSTER_VERDICT_MOVING {
			return fmt.Errorf("it is %v: %v", v, s.GetReasons())
		}
		return nil
	})
}

// move moves each partition in turn to the next agent until ctx ends.
func (u *upgrade) move(ctx context.Context) {
	for n := 0; ctx.Err() == nil; n++ {
		index := uint32(n % partitions)
		as, err := u.cluster.API.Assignments(ctx, topic)
		if err != nil {
			continue
		}
		to := u.cluster.Agents[(slices.IndexFunc(u.cluster.Agents, func(p *harness.Process) bool {
			return p.Name == as[index].GetOwner()
		})+1)%3]
		if _, err := u.cluster.API.StartMove(ctx, topic, index, to.Name); err != nil {
			continue // its target is being replaced
		}
		_ = harness.Poll(ctx, "the move ends", func() error {
			as, err := u.cluster.API.Assignments(ctx, topic)
			if err != nil || as[index].GetTarget() != "" || !as[index].GetOpened() {
				return errors.Join(err, errors.New("it has not ended"))
			}
			if as[index].GetOwner() == to.Name {
				u.moves.Add(1)
			}
			return nil
		})
	}
}

func (u *upgrade) atRest(ctx context.Context) error {
	if err := u.cluster.API.AwaitOpen(ctx, topic); err != nil {
		return err
	}
	return harness.Poll(ctx, "the moves have ended", func() error {
		m, err := u.cluster.API.Moves(ctx, false)
		if n := len(m.GetMoves()); n > 0 {
			err = fmt.Errorf("%d have not, the first is %v", n, m.GetMoves()[0])
		}
		return err
	})
}

// verdict is the result of an upgrade.
type verdict struct {
	acknowledged, lost, duplicates, moves int
	problems                              []string
}

func (v *verdict) tally(t harness.Tally) {
	v.acknowledged, v.lost, v.duplicates = t.Acknowledged, t.Lost, t.Duplicates
	v.problems = append(v.problems, slices.Concat(t.Faults(), t.Refused())...)
}

func (v *verdict) add(o verdict) {
	v.acknowledged, v.lost, v.duplicates, v.moves = v.acknowledged+o.acknowledged, v.lost+o.lost,
		v.duplicates+o.duplicates, v.moves+o.moves
	v.problems = append(v.problems, o.problems...)
}

func (v *verdict) pass() bool { return v.acknowledged > 0 && len(v.problems) == 0 }

func (v *verdict) String() string {
	word := "PASS"
	if !v.pass() {
		word = "FAIL: " + strings.Join(v.problems, "; ")
	}
	return fmt.Sprintf("upgrade: %s lost=%d acknowledged=%d duplicates=%d moves=%d",
		word, v.lost, v.acknowledged, v.duplicates, v.moves)
}
