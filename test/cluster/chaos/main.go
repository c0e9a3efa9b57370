// Chaos runs a cluster of real processes under a seeded schedule of faults and prints a verdict. It kills and pauses
// daemons, degrades links and disks, cuts power, steps clocks, rolls directories back, damages files, breaks store
// commands and issues operator commands. plan.go lists all faults.
//
// A run fails if:
//
//   - an acknowledged record is lost, other than with a directory that was rolled back;
//   - a partition has two owners, or the controllers' states differ;
//   - a daemon exits although its disk was not failing, or leaks goroutines or files;
//   - an independent prober fails on a partition for 15 s while status names neither it nor its node;
//   - status still shows an outage 15 s after recovery;
//   - the cluster does not settle after the last fault.
//
// A seed repeats the faults, not their interleaving. Run it with `make chaos D=10m SEED=n`.
package main

import (
	"context"
	"flag"
	"fmt"
	"os"
	"os/signal"
	"path/filepath"
	"strings"
	"time"

	"github.com/naradctl/naradctl-plane/test/rig/fabric"
	"github.com/naradctl/naradctl-plane/test/rig/harness"
	"github.com/naradctl/naradctl-plane/test/rig/mounts"
	"github.com/naradctl/naradctl-plane/test/rig/must"
)

func main() {
	var code int
	if err := must.Catch(func() { code = command() }); err != nil {
		fmt.Fprintln(os.Stderr, "chaos:", err)
		code = 1
	}
	os.Exit(code)
}

func command() int {
	var o Options
	var network, only string
	var planOnly bool
	flag.Uint64Var(&o.Seed, "seed", 0, "makes the schedule; 0 draws one")
	flag.DurationVar(&o.Duration, "d", 10*time.Minute, "how long faults go on")
	flag.StringVar(&o.Binary, "binary", "bin/naradctl-plane-faults", "the `binary`, built with fault points")
	flag.StringVar(&o.Released, "released", "",
		"another version's `binary` with fault points: the cluster begins with it, and daemons change between the two")
	flag.BoolVar(&o.Clock, "clock", false, "the binary has a clock that jumps")
	flag.IntVar(&o.Agents, "agents", 4, "agents at first")
	flag.StringVar(&o.Dir, "dir", "", "work `directory`, kept; empty makes one that is removed after a pass")
	flag.StringVar(&network, "network", "auto", "namespaces, proxies, or auto: the former where they can be made")
	flag.StringVar(&only, "only", "", "kinds of faults, separated by commas; all when empty")
	flag.BoolVar(&o.Each, "each", false, "inject every possible kind once, instead of following a schedule")
	flag.BoolVar(&planOnly, "plan", false, "only print the schedule")
	flag.BoolVar(&o.Outages, "outages", true,
		"add hung disks, damaged files and a failing Redis store; off with -released")
	flag.BoolVar(&o.NoServiceProbe, "no-service-probe", false, "omit the store's health command, for older binaries")
	flag.BoolVar(&o.Secured, "secured", false, "use TLS and enforce access control")
	flag.StringVar(&o.Etcd, "etcd", "",
		"keep the log in this etcd `binary` and finally restore it; implies -network proxies")
	flag.BoolVar(&o.FailFast, "fail-fast", false, "stop at the first violation")
	flag.BoolVar(&o.Disks, "disks", true, "inject disk faults through FUSE where possible; it costs much CPU")
	flag.Parse()
	o.Outages = o.Outages && o.Released == ""
	if o.Etcd != "" {
		network = "proxies"
	}
	if o.Seed == 0 {
		o.Seed = uint64(time.Now().UnixNano()) % 1_000_000
	}
	if only != "" {
		o.Only = strings.Split(only, ",")
	}
	if planOnly {
		o.Disks = o.Disks && mounts.Unavailable() == nil
		for _, s := range Plan(o.Seed, o.Duration, must.Get(possible(o))) {
			fmt.Println(s)
		}
		return 0
	}
	if network != "proxies" && !fabric.Isolated() {
		// Pass the seed on, so that the child process does not draw another one.
		code, err := fabric.Isolate(append(os.Args[1:], fmt.Sprintf("-seed=%d", o.Seed))...)
		if (err == nil && code != noNamespaces) || network == "namespaces" {
			must.Do(err)
			return code
		}
		if err != nil {
			fmt.Printf("no namespaces: %v\n", err)
		}
		network = "proxies"
	}
	return perform(o, network)
}

// noNamespaces is the exit code of an isolated process that cannot create network namespaces.
const noNamespaces = 100

func perform(o Options, network string) int {
	var err error
	if network == "proxies" {
		o.Network = fabric.NewProxies(o.Seed)
	} else if o.Network, err = fabric.NewNamespaces(o.Seed); err != nil {
		fmt.Printf("no namespaces: %v\n", err)
		return noNamespaces
	}
	keep := o.Dir != ""
	if !keep {
		o.Dir = must.Get(os.MkdirTemp("", "naradctl-plane-chaos-"))
	}
	o.Dir = must.Get(filepath.Abs(o.Dir))
	must.Do(harness.Binaries(&o.Binary, &o.Released))
	if why := mounts.Unavailable(); why != nil {
		fmt.Printf("no faults of disks: %v\n", why)
		o.Disks = false
	}
	o.Say = func(format string, args ...any) { fmt.Printf(format+"\n", args...) }
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt)
	defer stop()
	v, err := Run(ctx, o)
	if v == nil {
		must.Do(err)
	}
	if err != nil {
		v.Violations = append(v.Violations, err.Error())
	}
	for _, s := range v.Violations {
		fmt.Println("failed:", s)
	}
	if !v.Pass() {
		fmt.Printf("logs: %s\nrepeat: make chaos SEED=%d D=%s\n", filepath.Join(o.Dir, "logs"), v.Seed, o.Duration)
		fmt.Println(v)
		return 1
	}
	fmt.Println(v)
	if !keep {
		must.Do(os.RemoveAll(o.Dir))
	}
	return 0
}
