package sim

import (
	"bytes"
	"cmp"
	"errors"
	"fmt"
	"io"
	"slices"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"
	"go.etcd.io/raft/v3"
	"go.etcd.io/raft/v3/raftpb"
	"google.golang.org/protobuf/proto"

	"github.com/naradctl/naradctl-plane/consensus"
	"github.com/naradctl/naradctl-plane/consensus/etcdraft"
	leading "github.com/naradctl/naradctl-plane/controller"
	"github.com/naradctl/naradctl-plane/fsm"
	"github.com/naradctl/naradctl-plane/internal/cluster"
)

const (
	tickEvery      = 100 * time.Millisecond
	electionTicks  = 10
	proposeTimeout = 3 * time.Second
	barrierTimeout = time.Second
	historyLimit   = 60
	// removalGrace is how long a removed member keeps voting.
	removalGrace = 5 * electionTicks * tickEvery
)

// errUnknown means that a command may be applied now, later or never.
var errUnknown = errors.New("outcome unknown")

// controller is one raft member. It runs the real driver and state machine on a crashable in-memory log and file
// system.
type controller struct {
	w       *World
	id      uint64
	host    host
	clk     clock
	fs      *vfs.MemFS
	machine *fsm.Machine
	log     *etcdraft.MemLog
	driver  *etcdraft.Driver
	life    *life
	runs    uint64
	seq     uint64

	appends, applies storageQueue

	snapshots map[uint64][]byte
	waiting   map[etcdraft.ProposalID]func(etcdraft.AppliedEntry)
	reads     map[string]func(uint64)
	scheduled bool
	heard     map[uint64]time.Duration
	// verdicts counts this process's MarkDead proposals, except for those that raft refused.
	verdicts map[verdict]int
	// leaderSince is when this process last became leader.
	leaderSince time.Duration
	// lead is this member's real Controller. turn is the proc that holds its lock.
	lead       *leading.Controller
	lockHolder *proc
	// removed is set once the member was removed and has stopped.
	removed bool
	// cluster is set in a restored cluster.
	cluster cluster.ClusterID
}

func (c *controller) clusterID() cluster.ClusterID { return cmp.Or(c.cluster, "sim") }

func (c *controller) up() bool { return c.life != nil && c.life.alive }

// bootControllers bootstraps a cluster of three controllers.
func (w *World) bootControllers() error {
	var members []consensus.Member
	for i := range uint64(3) {
		s := fmt.Sprintf("c%d", i+1)
		members = append(members, consensus.Member{
			ID: consensus.ID(i + 1), Name: s, Address: s, StoreID: s, Role: consensus.Voter,
		})
	}
	record := etcdraft.BootstrapMetadata("sim", members)
	for i := range uint64(3) {
		c := &controller{
			w: w, id: i + 1, host: host(fmt.Sprintf("c%d", i+1)), clk: w.newClock(), fs: vfs.NewCrashableMem(),
		}
		w.ctls = append(w.ctls, c)
		if err := c.open(); err != nil {
			return err
		}
		if _, err := c.machine.Apply([]fsm.Entry{{Index: 1, Metadata: record}}); err != nil {
			return err
		}
		if err := c.machine.Flush(); err != nil {
			return err
		}
		c.log = etcdraft.NewMemLog(&raftpb.ConfState{Voters: []uint64{1, 2, 3}})
		if err := c.start(); err != nil {
			return err
		}
	}
	return nil
}

func (c *controller) open() (err error) {
	c.machine, err = fsm.Open("state", fsm.Options{FS: c.fs, HistoryLimit: historyLimit})
	return err
}

// Open implements etcdraft.SnapshotSource.
func (c *controller) Open(meta *raftpb.SnapshotMetadata) (io.ReadCloser, error) {
	raw, ok := c.snapshots[meta.GetIndex()]
	if !ok {
		return nil, fmt.Errorf("no snapshot %d", meta.GetIndex())
	}
	return io.NopCloser(bytes.NewReader(raw)), nil
}

// start starts the controller's process on its existing log and state machine.
func (c *controller) start() (err error) {
	c.runs++
	c.appends.pending, c.applies.pending = nil, nil
	c.w.stalls.restarted(c)
	c.snapshots, c.scheduled, c.lockHolder = map[uint64][]byte{}, false, nil
	c.waiting, c.reads = map[etcdraft.ProposalID]func(etcdraft.AppliedEntry){}, map[string]func(uint64){}
	c.heard, c.leaderSince = map[uint64]time.Duration{}, c.w.now
	c.verdicts = map[verdict]int{}
	c.driver, err = etcdraft.NewDriver(etcdraft.DriverConfig{
		ID: consensus.ID(c.id), Log: c.log, StateMachine: leading.StateMachine{Machine: c.machine},
		ClusterID: string(c.clusterID()),
		Incoming:  c, ElectionTicks: electionTicks, HeartbeatTicks: 2, MaxMessageBytes: 4 << 10,
		MaxInflightMessages: 16,
	})
	if err != nil {
		return err
	}
	c.life = c.w.newLife(string(c.host))
	if c.driver.Removed(consensus.ID(c.id)) {
		c.retire()
		return nil
	}
	c.life.spawn(func(p *proc) {
		for {
			p.sleep(c.clk.until(c.clk.now() + tickEvery))
			if c.driver.Tick() {
				c.probeRemoval()
			}
			c.schedule()
		}
	})
	c.lead = leading.New(c.config(), backend{c}, c.machine, nil)
	c.life.spawn(c.compactLoop)
	c.life.spawn(c.rounds)
	return nil
}

// crash kills the process. Unsynced data is lost, except for a few log records.
func (c *controller) crash() {
	c.w.log("%s crashes at index %d", c.host, c.machine.AppliedIndex())
	c.life.end()
	clone := c.fs.CrashClone(vfs.CrashCloneCfg{})
	if err := c.machine.Close(); err != nil {
		c.w.violated("I1", "%s: close: %v", c.host, err)
	}
	c.fs = clone
}

// retire permanently stops a removed member.
func (c *controller) retire() {
	if c.removed {
		return
	}
	c.w.log("%s was removed and stops", c.host)
	c.removed = true
	if !c.up() {
		return
	}
	c.life.end()
	if err := c.machine.Close(); err != nil {
		c.w.violated("I1", "%s: close: %v", c.host, err)
	}
}

// join starts a newly added member. It has no log or state, so it receives a snapshot.
func (w *World) join(id uint64, name string) {
	if w.member(id) != nil {
		return
	}
	c := &controller{
		w: w, id: id, host: host(name), clk: w.newClock(), fs: vfs.NewCrashableMem(), log: etcdraft.NewMemLog(nil),
	}
	w.ctls = append(w.ctls, c)
	w.log("%s joins as member %d", name, id)
	if err := errors.Join(c.open(), c.start()); err != nil {
		w.violated("I1", "%s does not join: %v", name, err)
	}
}

func (w *World) member(id uint64) *controller {
	for _, c := range w.ctls {
		if c.id == id {
			return c
		}
	}
	return nil
}

// members returns the controllers that were not removed.
func (w *World) members() []*controller {
	return slices.DeleteFunc(slices.Clone(w.ctls), func(c *controller) bool { return c.removed })
}

// restart starts a crashed member again.
func (c *controller) restart() {
	if c.up() || c.removed {
		return
	}
	if err := c.open(); err != nil {
		c.w.violated("I1", "%s does not open its state: %v", c.host, err)
		return
	}
	log, err := c.log.Crash(c.machine.AppliedIndex(), c.w.rng.IntN(3))
	if err != nil {
		c.w.violated("I1", "%s does not come back: %v", c.host, err)
		return
	}
	c.log = log
	c.w.log("%s starts at index %d", c.host, c.machine.AppliedIndex())
	if err := c.start(); err != nil {
		c.w.violated("I1", "%s does not start: %v", c.host, err)
	}
}

// compactLoop periodically flushes the state machine and compacts the log.
func (c *controller) compactLoop(p *proc) {
	for {
		p.sleep(p.w.between(2*time.Second, 12*time.Second))
		if err := c.machine.Flush(); err != nil {
			p.w.violated("I1", "%s: flush: %v", c.host, err)
			return
		}
		at := c.machine.DurableIndex()
		if first, _ := c.log.FirstIndex(); at < first+10 || p.w.rng.IntN(2) == 0 {
			continue
		}
		term, err := c.log.Term(at)
		if err != nil {
			continue
		}
		meta := &raftpb.SnapshotMetadata{Index: new(at), Term: new(term), ConfState: c.driver.ConfState()}
		if err := c.log.Compact(meta); err != nil {
			p.w.violated("I1", "%s: compact: %v", c.host, err)
			return
		}
	}
}

// schedule arranges for ready to run after the current event.
func (c *controller) schedule() {
	if c.scheduled {
		return
	}
	c.scheduled = true
	l := c.life
	c.w.after(0, func() {
		if l.alive && c.life == l {
			c.scheduled = false
			c.ready()
		}
	})
}

// ready processes the driver's pending work, occasionally crashing between two steps.
func (c *controller) ready() {
	for c.up() && c.w.violation == nil {
		work, ok := c.driver.Ready()
		c.send(work.Messages)
		if work.Soft != nil && work.Soft.Lead == c.id {
			c.leaderSince = c.w.now
		}
		for _, r := range work.Reads {
			if done := c.reads[string(r.RequestCtx)]; done != nil {
				delete(c.reads, string(r.RequestCtx))
				done(r.Index)
			}
		}
		c.appends.push(work.Append)
		c.applies.push(work.Apply)
		c.w.stalls.checkRaft(c)
		if worked := c.runWorkers(); !worked && !ok {
			return
		}
	}
}

func (c *controller) apply(batch []*raftpb.Message) {
	a, err := c.driver.Apply(batch)
	if err != nil {
		c.w.violated("I1", "%s: apply: %v", c.host, err)
		return
	}
	c.w.truth.observe(c)
	c.w.stalls.checkEntries(c, a.Entries)
	if c.mayCrash() {
		return
	}
	for _, e := range a.Entries {
		if done := c.waiting[e.ID]; done != nil {
			delete(c.waiting, e.ID)
			done(e)
		}
	}
	c.driver.Applied(a)
	if c.driver.Removed(consensus.ID(c.id)) {
		// The other members may need its vote until they learn of the removal.
		l := c.life
		c.w.after(removalGrace, func() {
			if c.life == l {
				c.retire()
			}
		})
	}
}

func (c *controller) mayCrash() bool {
	if !c.w.ops.faults || c.w.rng.IntN(3000) != 0 || c.w.faultsOver {
		return false
	}
	c.crashBriefly()
	return true
}

// crashBriefly kills the process, and restarts it within a few seconds.
func (c *controller) crashBriefly() {
	c.crash()
	c.w.after(c.w.between(0, 5*time.Second), c.restart)
}

func (c *controller) send(ms []*raftpb.Message) {
	for _, m := range ms {
		m := proto.Clone(m).(*raftpb.Message)
		to := c.w.member(m.GetTo())
		if to == nil {
			continue // added, but not started yet
		}
		if m.GetType() == raftpb.MsgSnap {
			c.sendSnapshot(to, m)
			continue
		}
		if !c.w.net.streamDrops(c.host, to.host, proto.Size(m)) {
			c.w.net.send(c.host, to.host, func() { to.step(m) })
		}
	}
}

// sendSnapshot sends the state together with the message. Random loss affects neither the snapshot nor the report of
// its result, because a real stream reports a broken connection.
func (c *controller) sendSnapshot(to *controller, m *raftpb.Message) {
	snap, err := c.machine.Snapshot()
	if err != nil {
		c.w.violated("I1", "%s: snapshot: %v", c.host, err)
		return
	}
	var body bytes.Buffer
	_, err = snap.WriteTo(&body)
	m, merr := c.driver.SnapshotMessage(m, snap)
	index := snap.Index()
	if err := errors.Join(err, merr, snap.Close()); err != nil {
		c.w.violated("I1", "%s: snapshot: %v", c.host, err)
		return
	}
	c.w.log("%s sends %s a snapshot of index %d", c.host, to.host, index)
	reported, sender := false, c.life
	if c.w.lasting != nil {
		// A cut link drops the report too, and this scenario does not restart the leader after the faults.
		c.w.after(streamTimeout, func() {
			if !reported && sender.alive {
				c.driver.ReportSnapshot(consensus.ID(to.id), false)
			}
		})
	}
	c.w.net.deliver(c.host, to.host, func() {
		delivered := to.up() && !c.w.net.drops(c.host, to.host, body.Len())
		if delivered {
			to.snapshots[index] = body.Bytes()
			to.step(m)
		}
		c.w.net.deliver(to.host, c.host, func() {
			reported = true
			if c.up() {
				c.driver.ReportSnapshot(consensus.ID(to.id), delivered)
				c.schedule()
			}
		})
	})
}

// probeRemoval asks the known members whether this member was removed. A member without state asks all controllers.
func (c *controller) probeRemoval() {
	known := c.driver.Members()
	for _, other := range c.w.ctls {
		if other == c || len(known) > 0 && !slices.ContainsFunc(known, func(m consensus.Member) bool {
			return uint64(m.ID) == other.id
		}) {
			continue
		}
		c.w.net.send(c.host, other.host, func() { other.acceptsFrom(c.id) })
	}
}

// acceptsFrom reports whether this controller accepts messages from member id. It tells a removed member to stop.
func (c *controller) acceptsFrom(id uint64) bool {
	if !c.up() {
		return false
	}
	if !c.driver.Removed(consensus.ID(id)) {
		return true
	}
	if from := c.w.member(id); from != nil && id != c.id {
		c.w.net.send(c.host, from.host, from.retire)
	}
	return false
}

func (c *controller) step(m *raftpb.Message) {
	if !c.acceptsFrom(m.GetFrom()) {
		return
	}
	c.heard[m.GetFrom()] = c.w.now
	if err := c.driver.Step(proto.Clone(m).(*raftpb.Message)); err != nil {
		c.w.violated("I1", "%s: step: %v", c.host, err)
		return
	}
	c.schedule()
}

func (c *controller) leads() bool { return c.driver.Status().RaftState == raft.StateLeader }
