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
	"sync/atomic"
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
	// Each replaces the schedule: the run injects every possible kind once, and fails if it cannot.
	Each bool
	// Only permits these kinds of faults; all when empty.
	Only []string
	// Dir holds everything and is not removed.
	Dir string
	// Binary is built with fault points. Clock is set if its wall clock can also be stepped.
	Binary string
	Clock  bool
	// Released is the same build of an earlier release, on which the cluster starts. It is empty for single-version
	// runs.
	Released string
	// Network connects the daemons. The run closes it.
	Network fabric.Network
	// Disks puts each daemon on a file system with injectable faults.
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
	// Agents is the initial number of agents.
	Agents int
	// Say prints a line.
	Say func(format string, args ...any)
}

// Load and timings. The lease is short enough for death verdicts, promotions and fencing to occur, but longer than in
// other tests, so that a briefly overloaded machine does not cause them.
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

// daemon is a process and its fault state.
type daemon struct {
	*harness.Process
	agent bool
	disk  *mounts.FS // nil without disk faults

	// The rest is guarded by the run's mutex.

	// held counts the faults that keep the daemon down. It is restarted only at zero.
	held int
	// leaving is set when the daemon was decommissioned or removed, and is expected to exit.
	leaving bool
	// mayEndUntil is the deadline until which a disk fault excuses an exit.
	mayEndUntil time.Time
	// startAt is when an exited daemon is restarted.
	startAt time.Time
}

// run is the state of one chaos run.
type run struct {
	Options
	cluster *harness.Cluster
	ledger  *harness.Ledger
	load    *harness.Load
	owners  *harness.Owners
	began   time.Time
	mover   string // the one controller whose address may change; owned by the schedule's goroutine
	// topicNames maps the ids of the ledger's topics to their names.
	topicNames map[cluster.TopicID]string

	life  context.Context
	abort context.CancelFunc
	etcd  *harness.Etcd // nil with Raft

	prober     prober
	invariant  statusInvariant
	leadership leaderInvariant
	outages    sync.WaitGroup
	claimed    sync.Map // resources that a long fault is using
	rolledBack sync.Map // the names of the partitions whose owner's disk was rolled back
	// startBroken is set once a step has made the service's start fail or hang on all hosts.
	startBroken atomic.Bool
	// startInterrupted is set once a step has cancelled the service's move after its flip.
	startInterrupted atomic.Bool
	increments       sync.Map // counter values that the service has acknowledged, and where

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

// admit adds a process to the run.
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
	r.updateAddresses()
}

// daemons returns the daemons that match want, including those that are down. nil matches all.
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

// isStaying reports whether d is an agent that is not being decommissioned.
func isStaying(d *daemon) bool { return d.agent && !d.leaving }

// setLeaving sets d.leaving.
func (r *run) setLeaving(d *daemon, is bool) {
	r.mu.Lock()
	defer r.mu.Unlock()
	d.leaving = is
}

// updateAddresses gives the clients the current daemon addresses.
func (r *run) updateAddresses() {
	r.load.SetAgents(addressesOf(r.daemons(isAgent)))
	r.cluster.API.SetAddresses(addressesOf(r.daemons(isController)))
}

func addressesOf(ds []*daemon) (out []string) {
	for _, d := range ds {
		out = append(out, d.Address)
	}
	return out
}

// name returns an unused daemon or topic name.
func (r *run) name(role string) string {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.mu.names++
	return fmt.Sprintf("%s-%d", role, r.mu.names+10)
}

// start brings the cluster up, with topics and load. ctx bounds the startup, and life the background work.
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
	r.load = r.cluster.NewLoad(r.ledger, r.cluster.AgentAddresses())
	r.owners = r.cluster.WatchOwners(life, r.cluster.ControllerAddresses())
	if err := r.cluster.API.UpdateSettings(ctx, defaultSettings()); err != nil {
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
		return nil // older releases have no following topics
	}
	return harness.Poll(ctx, "a topic follows another", func() error {
		_, err := harness.Call(ctx, r.cluster.API, harness.Clients.CreateTopic,
			&planev1.CreateTopicRequest{
				Name: copyOfOrders, Partitions: orders, Parent: "orders", Follow: true, RequestId: "follow",
			})
		return err
	})
}

// permanentTopics returns the topics that exist for the whole run.
func (r *run) permanentTopics() []string {
	if r.Released != "" {
		return []string{"orders", "single"}
	}
	return []string{"orders", "single", copyOfOrders}
}

// defaultSettings returns the settings with which a run starts and ends.
func defaultSettings() *planev1.Settings {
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

// stop ends all processes and closes the network and the disks.
func (r *run) stop() error {
	if r.cluster != nil {
		r.cluster.KillAll()
	}
	r.stopServices()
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
