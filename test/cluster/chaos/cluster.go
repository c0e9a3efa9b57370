package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"sync"
	"time"

	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/naradctl/naradctl-plane/internal/cluster"
	planev1 "github.com/naradctl/naradctl-plane/proto/naradplane/v1"
	"github.com/naradctl/naradctl-plane/test/rig/fabric"
	"github.com/naradctl/naradctl-plane/test/rig/harness"
	"github.com/naradctl/naradctl-plane/test/rig/mounts"
)

// Options configure a run.
type Options struct {
	Seed     uint64
	Duration time.Duration
	// Only permits these kinds of faults; all when empty.
	Only []string
	// Dir holds everything and is not removed.
	Dir string
	// Binary has fault points. Clock says that it has a clock that jumps, too.
	Binary string
	Clock  bool
	// Released is the same of another version, with which the cluster begins; empty for one version.
	Released string
	// Network connects the daemons. The run closes it.
	Network fabric.Network
	// Disks puts file systems with faults below the daemons.
	Disks bool
	// Outages adds faults that outlast the status deadline: hung disks, damaged files and a failing store. It needs
	// Redis.
	Outages bool
	// NoServiceProbe omits the store's health command, for binaries that do not know it.
	NoServiceProbe bool
	// Secured enables TLS and access control.
	Secured bool
	// Etcd is an etcd binary to keep the controllers' log in. It is restored from a backup after the last fault.
	Etcd string
	// FailFast ends the run at the first violation.
	FailFast bool
	// Agents is how many there are at first.
	Agents int
	// Say prints a line.
	Say func(format string, args ...any)
}

// Load and timings. The lease is short, so that verdicts, promotions and fences happen; it is not as short as a test's
// on a quiet machine, so that not every slow moment is one.
const (
	controllers = 3
	orders      = 12
	single      = 1
	// copyOfOrders follows orders.
	copyOfOrders = "orders-copy"
	recordSize   = 200
)

var (
	controllerArgs = []string{"--lease-ttl", "2s", "--dead-after", "5s", "--tick", "100ms", "--plan-interval", "1s"}
	agentArgs      = []string{"--heartbeat-interval", "400ms", "--min-disk-free", "1048576",
		"--segment-bytes", "262144"}
)

// daemon is a process and what the run does to it.
type daemon struct {
	*harness.Process
	agent bool
	disk  *mounts.FS // nil without faults of disks

	// The rest is guarded by the run's mutex.

	// held counts the faults that keep it down; it is not started again while one does.
	held int
	// leaving says that an operator wants it to end by itself.
	leaving bool
	// mayEndUntil is until when a failing disk excuses its end.
	mayEndUntil time.Time
	// startAt is when a daemon that has ended is started again.
	startAt time.Time
}

// run is a run under way.
type run struct {
	Options
	cluster *harness.Cluster
	ledger  *harness.Ledger
	load    *harness.Load
	owners  *harness.Owners
	began   time.Time
	mover   string // the controller that gets other addresses; of the schedule's goroutine
	// topicNames are those of the topics in the ledger.
	topicNames map[cluster.TopicID]string

	life  context.Context
	abort context.CancelFunc
	etcd  *harness.Etcd // nil with Raft

	prober     prober
	invariant  statusInvariant
	outages    sync.WaitGroup
	claimed    sync.Map // resources that a long fault is using
	increments sync.Map // counter values that the service has acknowledged, and where

	operators chan func(context.Context)
	mu        struct {
		sync.Mutex
		daemons    []*daemon
		disks      map[string]*mounts.FS
		violations []string
		performed  map[string]int
		names      int
		faulty     []string // see markFaulty
	}
}

func (r *run) sayf(format string, args ...any) {
	r.Say("%7.1fs  %s", time.Since(r.began).Seconds(), fmt.Sprintf(format, args...))
}

func (r *run) violate(format string, args ...any) {
	text := fmt.Sprintf(format, args...)
	r.mu.Lock()
	r.mu.violations = append(r.mu.violations, text)
	r.mu.Unlock()
	r.sayf("VIOLATION %s", text)
	if r.FailFast {
		r.abort()
	}
}

// place gives a daemon a host and a disk of its own.
func (r *run) place(name string) (harness.Placement, error) {
	at, err := r.Network.Add(name)
	if err != nil {
		return harness.Placement{}, err
	}
	p := harness.Placement{
		Listen: at.Listen, Advertise: at.Advertise, Start: at.Start, DataDir: filepath.Join(r.Dir, "data", name),
	}
	if err := os.MkdirAll(p.DataDir, 0o755); err != nil {
		return p, err
	}
	if !r.Disks {
		return p, nil
	}
	mount := filepath.Join(r.Dir, "mnt", name)
	disk, err := mounts.Mount(p.DataDir, mount)
	if err != nil {
		return p, err
	}
	r.mu.Lock()
	r.mu.disks[name] = disk
	r.mu.Unlock()
	p.DataDir = mount
	return p, nil
}

// admit begins to treat a process as part of the run.
func (r *run) admit(p *harness.Process, agent bool) *daemon {
	r.mu.Lock()
	defer r.mu.Unlock()
	d := &daemon{Process: p, agent: agent, disk: r.mu.disks[p.Name]}
	r.mu.daemons = append(r.mu.daemons, d)
	return d
}

// retire forgets a daemon that has left.
func (r *run) retire(d *daemon) {
	r.mu.Lock()
	r.mu.daemons = slices.DeleteFunc(r.mu.daemons, func(x *daemon) bool { return x == d })
	r.mu.Unlock()
	r.addresses()
}

// daemons lists what runs, or should.
func (r *run) daemons(want func(*daemon) bool) []*daemon {
	r.mu.Lock()
	defer r.mu.Unlock()
	var out []*daemon
	for _, d := range r.mu.daemons {
		if want == nil || want(d) {
			out = append(out, d)
		}
	}
	return out
}

func isAgent(d *daemon) bool      { return d.agent }
func isController(d *daemon) bool { return !d.agent }

// isStaying says that an agent is not being sent away.
func isStaying(d *daemon) bool { return d.agent && !d.leaving }

// leaves says whether an operator wants a daemon to end by itself.
func (r *run) leaves(d *daemon, is bool) {
	r.mu.Lock()
	defer r.mu.Unlock()
	d.leaving = is
}

// addresses tells the clients who is there.
func (r *run) addresses() {
	r.load.SetAgents(addressesOf(r.daemons(isAgent)))
	r.cluster.API.SetAddresses(addressesOf(r.daemons(isController)))
}

func addressesOf(ds []*daemon) (out []string) {
	for _, d := range ds {
		out = append(out, d.Address)
	}
	return out
}

// name makes a name that nobody had.
func (r *run) name(role string) string {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.mu.names++
	return fmt.Sprintf("%s-%d", role, r.mu.names+10)
}

// start brings the cluster up, with topics and load. ctx bounds the start, life what is begun.
func (r *run) start(ctx, life context.Context) error {
	endpoints, err := r.startEtcd(ctx)
	if err != nil {
		return err
	}
	var insecure []string
	if !r.Secured {
		insecure = []string{"--insecure"}
	}
	r.cluster, err = harness.New(harness.Options{
		Dir: r.Dir, Release: cmp.Or(r.Released, r.Binary), Controllers: controllers, Place: r.place,
		ControllerArgs: slices.Concat(insecure, controllerArgs), AgentArgs: slices.Concat(insecure, agentArgs),
		Secured: r.Secured, Etcd: endpoints,
	})
	if err != nil {
		return err
	}
	if err := r.cluster.Start(ctx); err != nil {
		return err
	}
	for _, p := range r.cluster.Controllers {
		r.admit(p, false)
	}
	for i := range r.Agents {
		p, err := r.addAgent(ctx, fmt.Sprintf("agent-%d", i+1))
		if err != nil {
			return err
		}
		r.admit(p, true)
	}
	if r.etcd != nil {
		if err := r.etcd.Backup(ctx); err != nil {
			return err
		}
	}
	r.load = harness.NewLoad(r.ledger, r.cluster.AgentAddresses())
	r.owners = harness.WatchOwners(life, r.cluster.ControllerAddresses())
	if err := r.cluster.API.UpdateSettings(ctx, usual()); err != nil {
		return err
	}
	for name, n := range r.writable() {
		topic, err := r.cluster.API.CreateTopic(ctx, name, n)
		if err != nil {
			return err
		}
		if name != fragile {
			r.topicNames[cluster.TopicID(topic.GetTopicId())] = name
		}
	}
	if r.Outages {
		r.fillFragile(ctx)
		err := harness.Poll(ctx, "the service is created", func() error {
			_, err := call(ctx, r, harness.Clients.CreateTopic,
				&planev1.CreateTopicRequest{Name: service, Partitions: 1, Store: "redis"})
			return err
		})
		if err != nil {
			return err
		}
	}
	if r.Released != "" {
		return nil // older daemons can't follow
	}
	return harness.Poll(ctx, "a topic follows another", func() error {
		_, err := harness.Call(ctx, r.cluster.API, harness.Clients.CreateTopic,
			&planev1.CreateTopicRequest{
				Name: copyOfOrders, Partitions: orders, Parent: "orders", Follow: true, RequestId: "follow",
			})
		return err
	})
}

// lasting are the topics that no operator deletes.
func (r *run) lasting() []string {
	if r.Released != "" {
		return []string{"orders", "single"}
	}
	return []string{"orders", "single", copyOfOrders}
}

// usual are the settings of a run, and those that it ends with.
func usual() *planev1.Settings {
	return &planev1.Settings{
		RebalancePaused: new(false), MaxInFlightMoves: new(uint32(8)), MaxMovesPerNode: new(uint32(4)),
		LagBytes: new(uint64(4 << 20)), CopyRatePerNode: new(uint64(0)),
		RebalanceDelay: durationpb.New(500 * time.Millisecond), ReclaimAfter: durationpb.New(500 * time.Millisecond),
		HandoffTtl: durationpb.New(3 * time.Second), ForcePromoteAfter: durationpb.New(2 * time.Second),
		FreezeBudget: durationpb.New(50 * time.Millisecond),
	}
}

// traffic runs producers and consumers until life ends, or the load is stopped.
func (r *run) traffic(life context.Context) {
	for i, topic := range []string{"orders", "orders", "single"} {
		r.load.Consume(life, topic, "chaos", i)
		r.load.Produce(life, harness.Producer{
			Topic: topic, Batch: 8, Size: recordSize, Pause: 15 * time.Millisecond, Start: i, Keys: 257,
		})
	}
}

// stop ends all processes, and what they stand on.
func (r *run) stop() error {
	if r.cluster != nil {
		r.cluster.KillAll()
	}
	r.stopServices()
	harness.Plain()
	errs := []error{r.Network.Close()}
	if r.etcd != nil {
		errs = append(errs, r.etcd.Stop())
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	for _, d := range r.mu.disks {
		errs = append(errs, d.Unmount())
	}
	return errors.Join(errs...)
}
