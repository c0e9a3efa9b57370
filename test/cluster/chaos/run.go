package main

import (
	"context"
	"errors"
	"fmt"
	"os/exec"
	"slices"
	"strings"
	"sync"
	"syscall"
	"time"

	"github.com/naradctl/naradctl-plane/internal/backoff"
	"github.com/naradctl/naradctl-plane/internal/cluster"
	"github.com/naradctl/naradctl-plane/test/rig/harness"
	"github.com/naradctl/naradctl-plane/test/rig/mounts"
)

// Run performs a chaos run. Violations are reported in the verdict; an error means that the run could not be carried
// out.
func Run(ctx context.Context, o Options) (v *Verdict, err error) {
	r := &run{Options: o, ledger: harness.NewLedger(), began: time.Now(), topicNames: map[cluster.TopicID]string{}}
	r.mu.disks, r.mu.performed = map[string]*mounts.FS{}, map[string]int{}
	can, err := possible(o)
	if err != nil {
		return nil, errors.Join(err, o.Network.Close())
	}
	life, end := context.WithCancel(ctx)
	r.life, r.abort = life, end
	defer func() {
		end()
		if r.owners != nil {
			r.owners.Wait()
		}
		err = errors.Join(err, r.stop())
	}()
	begin, cancel := context.WithTimeout(life, 120*time.Second)
	defer cancel()
	if err := r.start(begin, life); err != nil {
		return r.judge(), fmt.Errorf("start: %w", err)
	}
	consuming, stopConsumers := context.WithCancel(life)
	defer stopConsumers()
	r.traffic(consuming)
	r.sayf("cluster of %d controllers and %d agents over %s", controllers, o.Agents, o.Network.Kind())
	tending, enough := context.WithCancel(life)
	var supervisor sync.WaitGroup
	supervisor.Go(func() {
		for tending.Err() == nil {
			r.supervise()
			backoff.Sleep(tending, 50*time.Millisecond)
		}
	})
	stopProber := r.watchStatus(life)
	if o.Each {
		r.performEach(life, can)
	} else {
		r.perform(life, Plan(o.Seed, o.Duration, can))
	}
	r.outages.Wait()
	if life.Err() == nil {
		r.settle(life, stopProber)
	}
	stopProber()
	enough()
	supervisor.Wait() // before the load is read
	stopConsumers()
	r.load.StopProducers()
	r.load.WaitConsumers()
	if ctx.Err() == nil && len(r.violations()) == 0 {
		r.leaks(life)
	}
	return r.judge(), ctx.Err()
}

func (r *run) violations() []string {
	r.mu.Lock()
	defer r.mu.Unlock()
	return slices.Clone(r.mu.violations)
}

// due is the scheduled end of a fault.
type due struct {
	at   time.Duration
	undo func()
}

// perform starts and ends each step on schedule. When it returns, only outages may still be in progress.
func (r *run) perform(ctx context.Context, steps []Step) {
	r.operators = make(chan func(context.Context), 4)
	var worker sync.WaitGroup
	worker.Go(func() {
		for act := range r.operators {
			act(ctx)
		}
	})
	began := time.Now()
	var open []due
	tick := time.NewTicker(50 * time.Millisecond)
	defer tick.Stop()
	for len(steps) > 0 || len(open) > 0 {
		elapsed := time.Since(began)
		open = slices.DeleteFunc(open, func(d due) bool {
			if d.at <= elapsed {
				d.undo()
			}
			return d.at <= elapsed
		})
		for len(steps) > 0 && steps[0].At <= elapsed {
			if undo := r.begin(steps[0]); undo != nil {
				open = append(open, due{steps[0].At + steps[0].For, undo})
			}
			steps = steps[1:]
		}
		select {
		case <-ctx.Done():
			steps = nil
			for i := range open {
				open[i].at = 0
			}
		case <-tick.C:
		}
	}
	close(r.operators)
	worker.Wait()
}

// begin starts a step and returns the function that ends it, or nil.
func (r *run) begin(s Step) func() {
	what, undo := s.Kind.act(r, s)
	if what == "" {
		return undo
	}
	r.count(s)
	return r.announce(s, what, undo)
}

// announce logs a step and marks what it strikes as faulty. It returns the function that ends the step, or nil.
func (r *run) announce(s Step, what string, undo func()) func() {
	r.sayf("%-10s %s", s.Kind, what)
	if undo == nil {
		return nil
	}
	recovered := r.markFaulty(what)
	return func() {
		undo()
		recovered()
	}
}

// count records that a step was injected.
func (r *run) count(s Step) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.mu.performed[s.Kind.name]++
}

// pick chooses a matching daemon that no fault keeps down.
func (r *run) pick(n int, want func(*daemon) bool) *daemon {
	all := r.daemons(func(d *daemon) bool { return d.held == 0 && (want == nil || want(d)) })
	if len(all) == 0 {
		return nil
	}
	return all[n%len(all)]
}

// diskFaultGrace is how long after a disk fault a daemon may still exit because of it.
const diskFaultGrace = 10 * time.Second

// restartAfter is the restart delay of the simulated service manager.
const restartAfter = 300 * time.Millisecond

// supervise restarts exited daemons, as a service manager would, and checks why they exited. Kills and exits during
// disk faults are expected, and a removed daemon is retired. Any other exit is a violation.
func (r *run) supervise() {
	for _, d := range r.daemons(func(d *daemon) bool { return d.held == 0 }) {
		if !d.Running() {
			r.ended(d)
		}
	}
}

func (r *run) ended(d *daemon) {
	if known, err := r.restartWhenDue(d); known {
		if err != nil {
			r.violate("start %s: %v", d.Name, err)
		}
		return
	}
	r.mu.Lock()
	leaving, excused := d.leaving, time.Now().Before(d.mayEndUntil)
	r.mu.Unlock()
	err := d.Err()
	switch {
	case leaving && (err == nil || strings.Contains(d.LogTail(1000), "was removed from the cluster")):
		// A daemon that could not persist its removal learns of it after a restart.
		r.sayf("%s has left", d.Name)
		r.retire(d)
	case killed(err):
	case excused:
		r.sayf("%s ended with its disk failing: %v", d.Name, err)
	default:
		r.violate("%s ended by itself: %v\n%s", d.Name, err, d.LogTail(3000))
	}
}

// restartWhenDue schedules a restart and returns false when it first sees an exit. On later calls it restarts the
// daemon once that is due and no fault keeps it down.
func (r *run) restartWhenDue(d *daemon) (known bool, err error) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if d.startAt.IsZero() {
		d.startAt = time.Now().Add(restartAfter)
		return false, nil
	}
	if d.held == 0 && time.Now().After(d.startAt) {
		d.startAt, err = time.Time{}, d.Start()
	}
	return true, err
}

func killed(err error) bool {
	var exit *exec.ExitError
	if !errors.As(err, &exit) {
		return false
	}
	st, ok := exit.Sys().(syscall.WaitStatus)
	return ok && st.Signaled() && st.Signal() == syscall.SIGKILL
}

// Verdict is the result of a run.
type Verdict struct {
	Seed uint64
	// Faults counts the injected steps by kind. It omits those that were skipped or refused.
	Faults     map[string]int
	Tally      harness.Tally
	Status     StatusTally
	Violations []string
	// LongestLeaderless is the longest time in which no leader answered although a majority was healthy.
	LongestLeaderless time.Duration
}

func (r *run) judge() *Verdict {
	v := &Verdict{Seed: r.Seed, Tally: r.ledger.Tally(), Status: r.invariant.StatusTally, Violations: r.violations()}
	v.LongestLeaderless = r.leadership.longest
	r.mu.Lock()
	v.Faults = r.mu.performed
	r.mu.Unlock()
	if r.owners != nil {
		for _, s := range r.owners.Violations() {
			v.Violations = append(v.Violations, "two owners, or a broken watch: "+s)
		}
	}
	if !r.FailFast || v.Pass() { // an aborted run has not consumed its records
		v.Violations = append(v.Violations, v.Tally.Faults()...)
	}
	return v
}

// Pass reports whether nothing was violated.
func (v *Verdict) Pass() bool { return len(v.Violations) == 0 }

// String is the last line of a run.
func (v *Verdict) String() string {
	word, total := "PASS", 0
	if !v.Pass() {
		word = "FAIL"
	}
	var each []string
	for _, k := range kinds {
		if n := v.Faults[k.name]; n > 0 {
			total += n
			each = append(each, fmt.Sprintf("%s:%d", k.name, n))
		}
	}
	t := v.Tally
	return fmt.Sprintf("chaos: %s seed=%d faults=%d (%s) acknowledged=%d delivered=%d lost=%d unread=%d taken=%d "+
		"duplicates=%d refused=%d %s longest_leaderless=%s violations=%d",
		word, v.Seed, total, strings.Join(each, " "), t.Acknowledged, t.Delivered, t.Lost, t.Unread, t.Taken,
		t.Duplicates, len(t.ProduceFailed), v.Status, seconds(v.LongestLeaderless), len(v.Violations))
}
