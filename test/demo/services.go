package main

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"text/tabwriter"
	"time"

	"github.com/naradctl/naradctl-plane/driver"
	"github.com/naradctl/naradctl-plane/internal/faults"
	planev1 "github.com/naradctl/naradctl-plane/proto/naradplane/v1"
	"github.com/naradctl/naradctl-plane/test/rig/harness"
	"github.com/naradctl/naradctl-plane/test/rig/must"
	"github.com/naradctl/naradctl-plane/test/stores"
)

// kind is a store with its partitions. The topic has the store's name.
type kind struct {
	name       string
	partitions int
	pace       time.Duration
}

var kinds = []kind{
	{"redis", 4, 20 * time.Millisecond},
	{"postgresql", 4, 20 * time.Millisecond},
	{"tenants", 50, 100 * time.Millisecond},
}

func (k kind) names() []string {
	var out []string
	for i := range k.partitions {
		out = append(out, fmt.Sprintf("%s/%d", k.name, i))
	}
	return out
}

// older is the topic for a Redis that runs before it is adopted.
const older = "older"

type services struct {
	demo
	examples     string // the directory of the example drivers
	mib          int
	phasesOnly   bool
	kinds        []kind
	plannedKills int

	stores  map[string]stores.Store    // by node and kind, such as "agent-1/redis"
	clients map[string]*stores.Load    // by kind
	alone   map[string][]time.Duration // pauses of single moves, by kind
	hand    map[string][]time.Duration // pauses of manual moves, by kind
}

func playServices(args []string) int {
	d := &services{
		stores: map[string]stores.Store{}, clients: map[string]*stores.Load{}, alone: map[string][]time.Duration{},
		hand: map[string][]time.Duration{},
	}
	flag.BoolVar(&d.phasesOnly, "phases-only", false, "run only the kills in each phase, with fewer databases")
	flag.BoolVar(&d.kills, "kills", true,
		"kill -9 source, destination, driver and leader inside moves; without, downtimes are of undisturbed moves")
	flag.StringVar(&d.examples, "examples", "deploy/stores", "the `directory` with the drivers that ship")
	flag.IntVar(&d.mib, "load-mib", 32, "how much each Redis and PostgreSQL holds before anything moves")
	return d.run(args, d.play, func() error { // services outlive their agents
		var errs []error
		for _, s := range d.stores {
			errs = append(errs, s.Stop())
		}
		return errors.Join(errs...)
	}, &d.examples)
}

func (d *services) play(ctx context.Context) (string, error) {
	writing, stop := context.WithCancel(ctx)
	defer stop()
	d.kinds = kinds
	if d.phasesOnly {
		d.kinds = []kind{{"redis", 1, 20 * time.Millisecond}, {"postgresql", 1, 20 * time.Millisecond}}
	}
	for _, k := range d.kinds {
		names := k.names()
		if k.name == "redis" {
			names = append(names, older+"/0")
		}
		d.clients[k.name] = stores.NewLoad(k.pace, names...)
	}
	setUp := []stage{
		{"start 3 controllers and 3 nodes, each with Redis, PostgreSQL and a service with SQLite files",
			func(ctx context.Context) {
				d.startCluster(ctx, writing)
			}},
		{"adopt a running Redis and create the other partitions; clients write to all", d.create},
	}
	rebalancing := []stage{
		{"agent-4 joins", func(ctx context.Context) { d.join(ctx, writing) }},
		{"agent-1 is decommissioned", d.decommission},
		{"partitions move one at a time, and others by hand: stop, rsync, start", d.compare},
	}
	if d.phasesOnly {
		rebalancing = nil
	} else {
		d.plannedKills = 6
	}
	err := d.perform(ctx, 10*time.Minute, slices.Concat(setUp, rebalancing, []stage{
		{"a Redis moves while each participant is killed in each phase", d.killInEachPhase("redis")},
		{"a PostgreSQL moves while each participant is killed in each phase", d.killInEachPhase("postgresql")},
		{"no slot, standby or temporary setting is left behind", d.nothingLeftBehind},
	}))
	stop()
	for _, c := range d.clients {
		c.Wait()
	}
	d.sayf("clients stopped; every partition is read")
	return d.judge(ctx), err
}

func (d *services) startCluster(ctx, writing context.Context) {
	d.start(ctx, harness.Options{
		FaultsFor: func(string) bool { return true }, AgentArgs: []string{"--log-level", "debug"},
	})
	for _, name := range []string{"agent-1", "agent-2", "agent-3"} {
		d.addNode(ctx, writing, name)
	}
}

// addNode starts a node with all stores, and clients for them.
func (d *services) addNode(ctx, writing context.Context, name string) {
	var kept []string
	for _, k := range d.kinds {
		s := d.newStore(name, k.name)
		d.stores[name+"/"+k.name] = s
		kept = append(kept, k.name+"="+s.Driver())
		d.clients[k.name].Add(writing, s)
	}
	must.Get(d.cluster.AddAgent(ctx, name, "--stores-dir", filepath.Join(d.dir, name+"-stores"),
		"--stores", strings.Join(kept, ",")))
	must.Do(harness.Poll(ctx, name+" has its stores", func() error {
		n := len(must.Get(d.cluster.API.Members(ctx))[name].GetNode().GetStores())
		return harness.Check(n == len(d.kinds), "it has %d of %d", n, len(d.kinds))
	}))
}

// newStore uses the built-in drivers for the databases, and the example driver for the tenants.
func (d *services) newStore(node, kind string) stores.Store {
	if kind == "tenants" {
		return must.Get(stores.NewTenants(stores.Examples(d.examples), filepath.Join(d.dir, node+"-tenants")))
	}
	return must.Get(stores.NewBuiltin(kind, filepath.Join(d.dir, node+"-stores")))
}

// adopt adopts a running Redis that is already taking writes.
func (d *services) adopt(ctx context.Context) {
	s, dir := d.stores["agent-1/redis"], filepath.Join(d.dir, "agent-1-stores", older)
	service, end := driverOf(s)
	defer end()
	must.Do(service.Open(ctx, driver.Partition{Name: older + "/0", Directory: dir}, true))
	conn := must.Get(s.Dial(ctx, older+"/0"))
	defer conn.Close()
	must.Do(harness.Poll(ctx, "clients write to the Redis that is there", func() error {
		n, err := conn.Read(ctx)
		return errors.Join(err, harness.Check(len(n) >= 10, "it has %d writes", len(n)))
	}))
	d.cli(ctx, "store", "adopt", older, "--store", "redis", "--node", "agent-1", "--dir", dir)
}

func (d *services) create(ctx context.Context) {
	d.adopt(ctx)
	for _, k := range d.kinds {
		d.cli(ctx, "topic", "create", k.name, "--partitions", fmt.Sprint(k.partitions), "--store", k.name,
			"--balance", "on")
	}
	d.written(ctx)
	d.sayf("  each Redis and PostgreSQL gets %d MiB", d.mib)
	for _, k := range d.kinds {
		must.Do(d.clients[k.name].Fill(ctx, d.mib))
	}
}

// written waits until each partition has more writes.
func (d *services) written(ctx context.Context) {
	for _, k := range d.kinds {
		must.Do(d.clients[k.name].More(ctx, 10))
	}
}

// restart returns a function that kills and restarts a node's external SQLite driver.
func (d *services) restart(node string) func() error {
	t := d.stores[node+"/tenants"].(*stores.Tenants)
	return func() error { return errors.Join(t.Stop(), t.Start()) }
}

func (d *services) join(ctx, writing context.Context) {
	d.arm(ctx,
		&kill{who: "the source of a PostgreSQL, frozen", process: "agent-1", point: faults.HandoffFrozen,
			topic: "postgresql"},
		&kill{who: "the driver of SQLite files at the source, frozen", process: "agent-2", point: faults.HandoffFrozen,
			topic: "tenants", instead: d.restart("agent-2")})
	d.addNode(ctx, writing, "agent-4")
	d.arm(ctx,
		&kill{who: "the destination of a Redis, before the flip", process: "agent-4", point: faults.MoveInstalled,
			topic: "redis"})
	d.settled(ctx, quietPeriod, busy(4))
}

func (d *services) decommission(ctx context.Context) {
	d.arm(ctx,
		&kill{who: "the leader, asked for a flip", process: must.Get(d.cluster.API.Leader(ctx)),
			point: faults.LeaderFlipAsked},
		&kill{who: "a destination while it copies", process: "agent-2", point: faults.MoveFileStaged, topic: "tenants"},
		&kill{who: "the driver of SQLite files at the destination, before the flip", process: "agent-3",
			point: faults.MoveInstalled, topic: "tenants", instead: d.restart("agent-3")})
	d.drain(ctx, quietPeriod, busy(3))
	d.written(ctx)
	must.Do(d.cluster.Process("agent-1").Stop(15 * time.Second))
}

// quietPeriod is how long nothing must move before the placement counts as final.
const quietPeriod = 3 * time.Second

// busy returns a check that there are n members and each owns a partition.
func busy(n int) func(map[string]*planev1.Member) error {
	return func(members map[string]*planev1.Member) error {
		for id, m := range members {
			if m.GetOwned() == 0 {
				return fmt.Errorf("%s has no partition", id)
			}
		}
		return harness.Check(len(members) == n, "there are %d members, want %d", len(members), n)
	}
}

// single is how many partitions of each kind are moved one at a time, by the product and by hand.
const single = 4

// compare moves partitions one at a time, and then moves others manually for a baseline: stop the service, rsync its
// files, and start it on the destination. Both use the same clients, servers, commands and data, under the same
// background load.
func (d *services) compare(ctx context.Context) {
	// Keep the planner from moving them back.
	must.Do(d.cluster.API.UpdateSettings(ctx, &planev1.Settings{RebalancePaused: new(true)}))
	for _, k := range d.kinds {
		for i := range single {
			d.alone[k.name] = append(d.alone[k.name], d.moveAlone(ctx, k, uint32(i)))
			d.hand[k.name] = append(d.hand[k.name], d.moveByHand(ctx, k, fmt.Sprintf("hand-%s/%d", k.name, i))...)
		}
	}
}

func (d *services) moveAlone(ctx context.Context, k kind, index uint32) time.Duration {
	name, to := fmt.Sprintf("%s/%d", k.name, index), "agent-2"
	if must.Get(d.cluster.API.Assignments(ctx, k.name))[index].GetOwner() == to {
		to = "agent-3"
	}
	before := len(d.clients[k.name].Pauses(name))
	must.Get(d.cluster.API.StartMove(ctx, k.name, index, to))
	var pauses []time.Duration
	must.Do(harness.Poll(ctx, "clients write to "+name+" at "+to, func() error {
		if pauses = d.clients[k.name].Pauses(name); len(pauses) == before {
			return errors.New("they don't")
		}
		return nil
	}))
	must.Do(d.cluster.API.AwaitOpen(ctx, k.name))
	return pauses[len(pauses)-1]
}

func (d *services) moveByHand(ctx context.Context, k kind, name string) []time.Duration {
	var drivers [2]driver.Driver
	var at [2]driver.Partition
	clients := stores.NewLoad(k.pace, name)
	writing, stop := context.WithCancel(ctx)
	defer clients.Wait()
	defer stop()
	for i, node := range []string{"agent-2", "agent-3"} {
		s := d.stores[node+"/"+k.name]
		var end func()
		drivers[i], end = driverOf(s)
		defer end()
		at[i] = driver.Partition{Name: name, Directory: filepath.Join(d.dir, node+"-stores", name)}
		must.Do(os.MkdirAll(filepath.Dir(at[i].Directory), 0o711))
		clients.Add(writing, s)
	}
	must.Do(drivers[0].Open(ctx, at[0], true))
	must.Do(clients.More(ctx, 10))
	must.Do(clients.Fill(ctx, d.mib))
	must.Do(drivers[0].Close(ctx, at[0]))
	if text, err := exec.CommandContext(ctx, "rsync", "-a", at[0].Directory+"/",
		at[1].Directory).CombinedOutput(); err != nil {
		must.Do(fmt.Errorf("rsync: %w: %s", err, text))
	}
	must.Do(drivers[1].Open(ctx, at[1], false))
	must.Do(clients.More(ctx, 10))
	pauses := clients.Pauses()
	must.Do(drivers[1].Close(ctx, at[1]))
	return pauses
}

// driverOf returns a store's driver for direct calls, bypassing the agent.
func driverOf(s stores.Store) (d driver.Driver, end func()) {
	if host, ok := s.(*stores.Builtin); ok {
		return must.Get(host.NewDriver()), func() {}
	}
	c := must.Get(driver.Dial(s.Driver(), 0))
	return c, c.Shutdown
}

func quantiles(d []time.Duration) string {
	return formatQuantile(d, 0.5) + ", " + formatQuantile(d, 0.99)
}

// judge reads every partition, prints the clients' results, records any failures, and returns the results for the
// verdict line.
func (d *services) judge(ctx context.Context) string {
	var acknowledged, lost, ownersAtOnce int
	p99 := map[string]string{}
	table := tabwriter.NewWriter(os.Stdout, 0, 0, 2, ' ', 0)
	fmt.Fprintln(table, "store\tacknowledged\tmoves\tpause p50, p99 ms\tone at a time\tby hand")
	for _, k := range d.kinds {
		c := d.clients[k.name]
		_, n := c.Acknowledged()
		gone, err := c.Lost(ctx)
		if err != nil {
			d.failf("%v", err)
		}
		if len(gone) > 0 {
			d.failf("%d writes were acknowledged and are gone: %s",
				len(gone), strings.Join(gone[:min(5, len(gone))], ", "))
		}
		if at := c.OwnersAtOnce(); at != 1 {
			d.failf("%d servers acknowledged writes of one partition of %s at the same time", at, k.name)
		}
		pauses := c.Pauses()
		if len(pauses) == 0 {
			d.failf("no partition of %s has moved", k.name)
		}
		acknowledged, lost, ownersAtOnce = acknowledged+n, lost+len(gone), max(ownersAtOnce, c.OwnersAtOnce())
		p99[k.name] = formatQuantile(pauses, 0.99)
		fmt.Fprintf(table, "%s\t%d\t%d\t%s\t%s\t%s\n", k.name, n, len(pauses), quantiles(pauses),
			quantiles(d.alone[k.name]), quantiles(d.hand[k.name]))
	}
	_ = table.Flush()
	moves := len(d.judgeMoves(ctx, d.plannedKills))
	return fmt.Sprintf("acknowledged=%d lost=%d owners_at_once=%d moves=%d redis_pause_p99_ms=%s "+
		"postgres_pause_p99_ms=%s sqlite_pause_p99_ms=%s",
		acknowledged, lost, ownersAtOnce, moves, p99["redis"], p99["postgresql"], p99["tenants"])
}
