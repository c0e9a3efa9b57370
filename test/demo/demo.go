// Demo runs the product with real processes and disks, kills processes at named points inside moves, and checks the
// result. `make demo` moves log topics and keeps a ledger of every record (records.go). `make demo-stores` moves Redis,
// PostgreSQL and SQLite databases while clients write (services.go).
package main

import (
	"cmp"
	"context"
	"errors"
	"flag"
	"fmt"
	"maps"
	"os"
	"os/signal"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"time"

	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/naradctl/naradctl-plane/internal/faults"
	planev1 "github.com/naradctl/naradctl-plane/proto/naradplane/v1"
	"github.com/naradctl/naradctl-plane/test/rig/harness"
	"github.com/naradctl/naradctl-plane/test/rig/must"
)

func main() {
	args := os.Args[1:]
	if len(args) > 0 && args[0] == "stores" {
		os.Exit(playServices(args[1:]))
	}
	os.Exit(playRecords(args))
}

// demo is the state that both demos share: a cluster in its own directory, the armed kills, and the failures for the
// verdict.
type demo struct {
	release, faults, dir string
	keep, secured        bool
	kills                bool             // enables the kills
	cluster              *harness.Cluster // nil until it was started
	armed                []*kill
	failures             []string
	began                time.Time
}

// kill is one kill -9 at a named point inside a move.
type kill struct {
	// process is killed at point. who describes it in the output, and defaults to its name.
	process, point, who string
	topic               string // restricts the kill to this topic's moves, if set
	// instead, if set, kills and restarts another process while this one is blocked at the point.
	instead func() error
	// leader moves the kill to the new leader if there is an election before it strikes.
	leader bool
	arm    harness.Arm
	// skipped leaves the kill unarmed, to check that the demo then fails.
	skipped bool
	record  string
	// struck is the recorded hit; nil until then.
	struck *faults.Event
}

// run parses the flags, runs a demo until it ends or is interrupted, and returns the exit code. play returns the
// results for the verdict line, end stops any processes outside the cluster, and files are paths that must exist.
func (d *demo) run(args []string, play func(context.Context) (string, error), end func() error, files ...*string) int {
	flag.StringVar(&d.release, "release", "bin/naradctl-plane", "the release `binary`")
	flag.StringVar(&d.faults, "faults", "bin/naradctl-plane-faults", "the `binary` with fault points")
	flag.BoolVar(&d.keep, "keep", false, "keep the directory, with data and logs, for a look")
	flag.BoolVar(&d.secured, "secured", false,
		"run with TLS and access control, each daemon on its own loopback address")
	flag.StringVar(&d.dir, "dir", "", "work in `directory` instead of a temporary one; it must not exist")
	_ = flag.CommandLine.Parse(args) // exits on an error
	err := harness.Binaries(append(files, &d.release, &d.faults)...)
	if err != nil {
		fmt.Fprintln(os.Stderr, err)
		return 2
	}
	if d.dir == "" {
		d.dir, err = os.MkdirTemp("", "demo") // socket paths must be short
	} else {
		err = os.Mkdir(d.dir, 0o755)
	}
	if err == nil {
		err = os.Chmod(d.dir, 0o711) // the databases' users need to traverse it
	}
	if err != nil {
		fmt.Fprintln(os.Stderr, err)
		return 1
	}
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	defer stop()
	d.began = time.Now()
	figures, err := play(ctx)
	interrupted := ctx.Err() != nil
	if d.cluster != nil {
		d.cluster.KillAll()
	}
	err = errors.Join(err, end())
	if d.keep {
		d.sayf("kept: %s (logs in %s)", d.dir, filepath.Join(d.dir, "logs"))
	} else {
		err = errors.Join(err, os.RemoveAll(d.dir))
	}
	if interrupted {
		fmt.Fprintln(os.Stderr, "interrupted: all processes have ended")
		return 130
	}
	if err != nil {
		d.failf("%v", err)
	}
	for _, f := range d.failures {
		fmt.Println("failed:", f)
	}
	if len(d.failures) > 0 {
		fmt.Println("verdict: FAIL", figures)
		return 1
	}
	fmt.Println("verdict: PASS", figures)
	return 0
}

// sayf prints a timestamped progress line.
func (d *demo) sayf(format string, args ...any) {
	fmt.Printf("%6.1fs  %s\n", time.Since(d.began).Seconds(), fmt.Sprintf(format, args...))
}

// failf adds a reason why the verdict is FAIL.
func (d *demo) failf(format string, args ...any) {
	d.failures = append(d.failures, fmt.Sprintf(format, args...))
}

// stage is one step of a demo. It reports errors through package must.
type stage struct {
	name string
	do   func(context.Context)
}

// perform runs stages in order, each with the given timeout.
func (d *demo) perform(ctx context.Context, timeout time.Duration, stages []stage) error {
	for _, s := range stages {
		d.sayf("%s", s.name)
		limit, cancel := context.WithTimeout(ctx, timeout)
		err := must.Catch(func() { s.do(limit) })
		cancel()
		if err != nil && errors.Is(limit.Err(), context.DeadlineExceeded) {
			err = fmt.Errorf("timed out after %s: %w", timeout, err)
		}
		if err != nil {
			return fmt.Errorf("%s: %w", s.name, err)
		}
	}
	return nil
}

// start runs the controllers, which rebalance soon.
func (d *demo) start(ctx context.Context, opts harness.Options) {
	opts.Dir, opts.Release, opts.Faults = d.dir, d.release, d.faults
	if opts.Secured = d.secured; d.secured {
		d.sayf("  TLS is on and access control is enforced; each agent is admitted from a new address")
	}
	d.cluster = must.Get(harness.New(opts))
	must.Do(d.cluster.Start(ctx))
	must.Do(d.cluster.API.UpdateSettings(ctx, &planev1.Settings{
		RebalanceDelay: durationpb.New(time.Second), ReclaimAfter: durationpb.New(5 * time.Second),
	}))
}

// cli runs a command against the cluster.
func (d *demo) cli(ctx context.Context, args ...string) {
	d.sayf("  naradctl-plane %s", strings.Join(args, " "))
	must.Get(d.cluster.CLI(ctx, args...))
}

// arm prepares kills.
func (d *demo) arm(ctx context.Context, kills ...*kill) {
	if !d.kills {
		return
	}
	for _, k := range kills {
		k.record = filepath.Join(d.dir, fmt.Sprintf("kill-%d.json", len(d.armed)))
		if k.who == "" {
			k.who = k.process
		}
		d.armed = append(d.armed, k)
		if k.skipped {
			continue
		}
		a := harness.Arm{Point: k.point, Action: "kill", Record: k.record}
		if k.topic != "" {
			a.TopicID = must.Get(d.cluster.API.Assignments(ctx, k.topic))[0].GetPartition().GetTopicId()
		}
		if k.instead != nil {
			a.Action = "block"
		}
		k.arm = a
		must.Do(harness.ArmFault(ctx, d.cluster.Process(k.process), a))
	}
}

// restartVictims reports the kills that have occurred and restarts their victims.
func (d *demo) restartVictims(ctx context.Context) {
	for _, k := range d.armed {
		if k.struck != nil {
			continue
		}
		e, err := harness.Struck(k.record)
		if errors.Is(err, os.ErrNotExist) {
			if k.leader {
				d.followLeader(ctx, k)
			}
			continue
		}
		must.Do(err)
		k.struck = &e
		p := d.cluster.Process(k.process)
		if k.instead != nil {
			must.Do(errors.Join(k.instead(), harness.DisarmFaults(ctx, p)))
		} else {
			select {
			case <-p.Done():
			case <-ctx.Done():
				must.Do(ctx.Err())
			}
		}
		now := must.Get(d.cluster.API.Assignment(ctx, e.TopicID, e.Index, e.MoveID))
		a := now.GetAssignment()
		owner := "owner still " + a.GetOwner()
		if a.GetMoveId() != e.MoveID {
			owner = "owner now " + a.GetOwner()
		}
		d.sayf("  killed %s at %s: %s/%d move %d handoff %d, %s, revision %d",
			k.who, k.point, cmp.Or(k.topic, fmt.Sprint("topic ", e.TopicID)), e.Index, e.MoveID,
			max(e.Handoff, a.GetHandoff()), owner, now.GetRevision())
		if k.instead == nil {
			must.Do(p.Start())
		}
	}
}

// followLeader arms a kill on the current leader instead of a deposed one.
func (d *demo) followLeader(ctx context.Context, k *kill) {
	leader, err := d.cluster.API.Leader(ctx)
	if err != nil || leader == "" || leader == k.process ||
		harness.DisarmFaults(ctx, d.cluster.Process(k.process)) != nil {
		return
	}
	if _, err := os.Stat(k.record); err == nil {
		return // it struck in the meantime
	}
	k.process, k.who = leader, leader
	must.Do(harness.ArmFault(ctx, d.cluster.Process(leader), k.arm))
}

// missed returns an error if an armed kill has not occurred.
func (d *demo) missed() error {
	for _, k := range d.armed {
		if k.struck == nil && !k.skipped {
			return fmt.Errorf("the kill of %s at %s has not struck", k.who, k.point)
		}
	}
	return nil
}

// settled waits until placed accepts the members, all kills have occurred, and nothing has moved for rest.
func (d *demo) settled(ctx context.Context, rest time.Duration, placed func(map[string]*planev1.Member) error) {
	said, moved := time.Now(), time.Now()
	must.Do(harness.Poll(ctx, "the partitions are where they belong", func() error {
		d.restartVictims(ctx)
		members, moves := must.Get(d.cluster.API.Members(ctx)), must.Get(d.cluster.API.Moves(ctx, true))
		why := errors.Join(d.missed(), placed(members))
		if len(moves.GetMoves()) > 0 || why != nil {
			moved = time.Now()
		}
		var owned []string
		for _, id := range slices.Sorted(maps.Keys(members)) {
			owned = append(owned, fmt.Sprintf("%s=%d", id, members[id].GetOwned()))
		}
		state := fmt.Sprintf("moves: %d in flight, %d ended; owned: %s", len(moves.GetMoves()), len(moves.GetHistory()),
			strings.Join(owned, " "))
		done := why == nil && len(moves.GetMoves()) == 0 && time.Since(moved) >= rest
		if done || time.Since(said) > 5*time.Second {
			said = time.Now()
			d.sayf("  %s", state)
		}
		if !done {
			return errors.Join(why, errors.New(state))
		}
		return nil
	}))
}

// drain decommissions agent-1 and waits as settled does.
func (d *demo) drain(ctx context.Context, rest time.Duration, placed func(map[string]*planev1.Member) error) {
	ended := make(chan error, 1)
	go func() {
		ended <- must.Catch(func() { d.cli(ctx, "cluster", "decommission", "agent-1", "--wait", "--yes") })
	}()
	d.settled(ctx, rest, placed)
	must.Do(<-ended)
}

// judgeMoves checks the number of kills, and that each occurred in a move that has ended. It returns the flipped moves.
func (d *demo) judgeMoves(ctx context.Context, kills int) []*planev1.MoveRecord {
	if d.cluster == nil || ctx.Err() != nil {
		return nil
	}
	limit, cancel := context.WithTimeout(ctx, 20*time.Second)
	defer cancel()
	all, err := d.cluster.API.Moves(limit, true)
	if err != nil {
		d.failf("list moves: %v", err)
		return nil
	}
	if d.kills && len(d.armed) != kills {
		d.failf("%d of %d kills were prepared", len(d.armed), kills)
	}
	for _, k := range d.armed {
		if k.struck == nil {
			d.failf("the kill of %s did not hit %s", k.who, k.point)
		} else if !slices.ContainsFunc(all.GetHistory(), func(r *planev1.MoveRecord) bool {
			return r.GetMoveId() == k.struck.MoveID
		}) {
			d.failf("move %d, in which %s was killed at %s, has not ended", k.struck.MoveID, k.who, k.point)
		}
	}
	return slices.DeleteFunc(all.GetHistory(), func(r *planev1.MoveRecord) bool {
		return r.GetKind() == planev1.OutcomeKind_OUTCOME_KIND_CANCELLED
	})
}

// formatQuantile formats a quantile in milliseconds.
func formatQuantile(times []time.Duration, q float64) string {
	return fmt.Sprintf("%.1f", float64(harness.Quantile(times, q))/1e6)
}
