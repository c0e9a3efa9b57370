package main

import (
	"context"
	"fmt"
	"net/http"
	"path/filepath"
	"strings"
	"syscall"
	"time"

	"github.com/naradctl/naradctl-plane/internal/faults"
	"github.com/naradctl/naradctl-plane/test/rig/fabric"
	"github.com/naradctl/naradctl-plane/test/rig/harness"
	"github.com/naradctl/naradctl-plane/test/rig/mounts"
)

// daemonFault returns a kind.act that applies fn to one running daemon.
func daemonFault(fn func(*run, *daemon, Step) (string, func())) func(*run, Step) (string, func()) {
	return func(r *run, s Step) (string, func()) {
		if d := r.pick(s.Target, nil); d != nil {
			return fn(r, d, s)
		}
		return "", nil
	}
}

// during appends the step's duration to a description.
func (s Step) during(what string) string { return what + ", for " + seconds(s.For) }

func seconds(d time.Duration) string { return fmt.Sprintf("%.1fs", d.Seconds()) }

func (r *run) killOne(d *daemon, s Step) (string, func()) { return s.during(d.Name), r.kill(d) }

func (r *run) killAll(s Step) (string, func()) {
	role, want := "controllers", isController
	if s.Choice%2 == 1 {
		role, want = "agents", isAgent
	}
	var undos []func()
	for _, d := range r.daemons(func(d *daemon) bool { return d.held == 0 && want(d) }) {
		undos = append(undos, r.kill(d))
	}
	if len(undos) == 0 {
		return "", nil
	}
	return s.during("all " + role), func() {
		for _, undo := range undos {
			undo()
		}
	}
}

// kill kills a daemon and keeps it down until the returned function is called.
func (r *run) kill(d *daemon) func() {
	r.mu.Lock()
	d.held++
	if d.disk != nil {
		d.disk.Hang(false) // a process cannot exit during a sync
	}
	r.mu.Unlock()
	if err := d.Kill(); err != nil {
		r.violate("kill %s: %v", d.Name, err)
	}
	return func() {
		r.mu.Lock()
		d.held--
		r.mu.Unlock() // supervise restarts it
	}
}

func (r *run) pause(d *daemon, s Step) (string, func()) {
	if d.Signal(syscall.SIGSTOP) != nil {
		return "", nil
	}
	return s.during(d.Name), func() { _ = d.Signal(syscall.SIGCONT) }
}

func (r *run) suspend(d *daemon, s Step) (string, func()) {
	exited := d.Done()
	resume, err := d.Suspend()
	if err != nil {
		return "", nil
	}
	return s.during(d.Name), func() {
		err := resume()
		if err == nil {
			return
		}
		select {
		case <-exited: // another fault killed it, and it may have been restarted since
		case <-time.After(requestTimeout):
			r.violate("%s does not wake up: %v", d.Name, err)
		}
	}
}

func (r *run) version(d *daemon, _ Step) (string, func()) {
	undo := r.kill(d)
	d.Binary = map[string]string{r.Binary: r.Released, r.Released: r.Binary}[d.Binary]
	return fmt.Sprintf("%s goes on with %s", d.Name, filepath.Base(d.Binary)), undo
}

// point arms a kill at a named fault point of one daemon. It is disarmed when the step ends, and counts only if the
// daemon has died by then.
func (r *run) point(d *daemon, s Step) (string, func()) {
	points := faults.Points()
	point := points[s.Choice%len(points)]
	if agent := r.pick(s.Target, isStaying); r.Each && agent != nil {
		d, point = agent, faults.AppendWritten // the load reaches it on every owner
	}
	exited := d.Done()
	if callBriefly(func(ctx context.Context) error {
		return harness.ArmFault(ctx, d.Process, harness.Arm{Point: point, Action: "kill"})
	}) != nil {
		return "", nil
	}
	return "", r.announce(s, fmt.Sprintf("%s of %s, within %s", point, d.Name, seconds(s.For)), func() {
		// the daemon may be dead
		_ = callBriefly(func(ctx context.Context) error { return harness.DisarmFaults(ctx, d.Process) })
		select {
		case <-exited:
			r.count(s)
		default:
		}
	})
}

// callBriefly runs a call with a timeout of one second.
func callBriefly(call func(context.Context) error) error {
	ctx, cancel := context.WithTimeout(context.Background(), time.Second)
	defer cancel()
	return call(ctx)
}

func (r *run) clock(d *daemon, s Step) (string, func()) {
	step := time.Hour
	if s.Choice%2 == 1 {
		step = -time.Hour
	}
	set := func(by time.Duration) error {
		return callBriefly(func(ctx context.Context) error { return harness.SetClock(ctx, d.Process, by) })
	}
	if set(step) != nil {
		return "", nil
	}
	// Confirm through the daemon's reported time that the step took effect.
	undo := func() { _ = set(0) }
	off, err := r.clockOffset(d)
	if err != nil {
		return "", undo
	}
	if (off - step).Abs() > time.Minute {
		r.violate("the clock of %s was set by %s and is off by %s", d.Name, step, off)
	}
	return fmt.Sprintf("of %s by %s, back after %s", d.Name, step, seconds(s.For)), undo
}

// clockOffset returns the offset of a daemon's wall clock from that of this process.
func (r *run) clockOffset(d *daemon) (time.Duration, error) {
	ctx, cancel := context.WithTimeout(context.Background(), time.Second)
	defer cancel()
	resp, err := r.cluster.Get(ctx, d.Address, "/healthz")
	if err != nil {
		return 0, err
	}
	if err := resp.Body.Close(); err != nil {
		return 0, err
	}
	at, err := http.ParseTime(resp.Header.Get("Date"))
	return time.Until(at), err
}

// renumber kills a daemon and restarts it at another address. It updates every daemon's arguments, as an operator
// would; running daemons use them from their next start.
func (r *run) renumber(d *daemon, _ Step) (string, func()) {
	if !d.agent {
		// Released controllers only dial the addresses at which their peers were admitted. Current ones may move, but
		// only one per run: if all moved while an agent changed its address too, neither side could find the other.
		if r.Released != "" || r.mover != "" && r.mover != d.Name {
			return "", nil
		}
		r.mover = d.Name
	}
	at, err := r.Network.Add(d.Name)
	if err != nil {
		r.violate("another address for %s: %v", d.Name, err)
		return "", nil
	}
	undo := r.kill(d)
	r.mu.Lock()
	args := strings.NewReplacer(d.Address, at.Advertise, d.Listen, at.Listen)
	for _, each := range r.mu.daemons {
		for i := range each.Args {
			each.Args[i] = args.Replace(each.Args[i])
		}
	}
	d.Address, d.Listen = at.Advertise, at.Listen
	r.mu.Unlock()
	r.updateAddresses()
	return fmt.Sprintf("%s goes on at %s", d.Name, d.Address), undo
}

// linkFault applies a rule to a host's inbound links, outbound links, or both, for the duration of the step.
func linkFault(to, from bool, rule func(Step) (fabric.Rule, string)) func(*run, Step) (string, func()) {
	return func(r *run, s Step) (string, func()) {
		all := r.daemons(nil)
		if len(all) == 0 {
			return "", nil
		}
		host := all[s.Target%len(all)].Name
		worse, text := rule(s)
		set := func(rule fabric.Rule) {
			if to {
				r.Network.Set(fabric.Any, host, rule)
			}
			if from {
				r.Network.Set(host, fabric.Any, rule)
			}
		}
		set(worse)
		return s.during(text + host), func() { set(fabric.Rule{}) }
	}
}

func cut(Step) (fabric.Rule, string) { return fabric.Rule{Cut: true}, "" }

func loss(s Step) (fabric.Rule, string) {
	rule := fabric.Rule{Loss: 0.02 + 0.3*s.Amount, Duplicate: 0.1 * s.Amount}
	return rule, fmt.Sprintf("%.0f%% of ", rule.Loss*100)
}

func delay(s Step) (fabric.Rule, string) {
	const most = float64(150 * time.Millisecond)
	rule := fabric.Rule{Delay: time.Duration(s.Amount * most), Jitter: time.Duration((1 - s.Amount) * most)}
	return rule, fmt.Sprintf("%s and up to %s more at ",
		rule.Delay.Round(time.Millisecond), rule.Jitter.Round(time.Millisecond))
}

// split lets nothing through from one host to another, or to the clients.
func (r *run) split(s Step) (string, func()) {
	all := r.daemons(nil)
	if len(all) == 0 {
		return "", nil
	}
	a, b := all[s.Target%len(all)].Name, all[s.Other%len(all)].Name
	if a == b {
		b = fabric.Clients
	}
	r.Network.Set(a, b, fabric.Rule{Cut: true})
	return s.during(a + " to " + b), func() { r.Network.Set(a, b, fabric.Rule{}) }
}

func (r *run) throttle(d *daemon, s Step) (string, func()) {
	bytes := 64<<10 + int(s.Amount*float64(1<<20))
	r.Network.Rate(d.Name, bytes)
	return s.during(fmt.Sprintf("%s to %d KiB/s", d.Name, bytes>>10)), func() { r.Network.Rate(d.Name, 0) }
}

// diskFault injects disk faults for the duration of the step. If fails is set, the daemon is allowed to exit.
func diskFault(fails bool, how func(Step) (mounts.Faults, string)) func(*run, Step) (string, func()) {
	return func(r *run, s Step) (string, func()) {
		d := r.pick(s.Target, hasDisk)
		if d == nil {
			return "", nil
		}
		if fails {
			r.excuse(d, s)
		}
		f, text := how(s)
		d.disk.Set(f)
		return s.during("of " + d.Name + text), func() { d.disk.Set(mounts.Faults{}) }
	}
}

func hasDisk(d *daemon) bool { return d.disk != nil }

// excuse allows a daemon to exit during a step and for diskFaultGrace after it.
func (r *run) excuse(d *daemon, s Step) {
	r.mu.Lock()
	defer r.mu.Unlock()
	d.mayEndUntil = time.Now().Add(s.For + diskFaultGrace)
}

func full(Step) (mounts.Faults, string) { return mounts.Faults{Full: true}, "" }

func syncFails(Step) (mounts.Faults, string) { return mounts.Faults{SyncFails: true}, "" }

func slow(s Step) (mounts.Faults, string) {
	by := 20*time.Millisecond + time.Duration(s.Amount*float64(time.Second))
	return mounts.Faults{SyncDelay: by}, " by " + by.Round(time.Millisecond).String()
}

// powerCut discards a host's unsynced writes. Half of the time, some syncs fail first. As on Linux, their pages stay
// readable but are never written, although later syncs succeed.
func (r *run) powerCut(s Step) (string, func()) {
	d := r.pick(s.Target, hasDisk)
	if d == nil {
		return "", nil
	}
	text := "of " + d.Name
	if s.Choice%2 == 0 {
		one := 2 + uint64(s.Amount*50)
		text += fmt.Sprintf(", after %s in which one of %d syncs fails", seconds(s.For), one)
		d.disk.Set(mounts.Faults{SyncFailsOnceIn: one})
		r.excuse(d, s)
	}
	return text, func() {
		d.disk.Set(mounts.Faults{})
		start := r.kill(d)
		if err := d.disk.PowerCut(); err != nil {
			r.violate("%s: %v", d.Name, err)
		}
		start()
	}
}
