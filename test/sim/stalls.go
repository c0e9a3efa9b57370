package sim

import (
	"maps"
	"reflect"
	"slices"
	"time"

	"go.etcd.io/raft/v3"
	"go.etcd.io/raft/v3/tracker"

	"github.com/naradctl/naradctl-plane/consensus"
	"github.com/naradctl/naradctl-plane/consensus/etcdraft"
	storagev1 "github.com/naradctl/naradctl-plane/proto/naradplane/storage/v1"
)

// stallsEvery selects the seeds that also run the stall scenario.
const stallsEvery = 4

// stalls is a scenario with controllers only. One member's apply queue or log queue stalls for many election timeouts,
// while members join and leave, logs are compacted, and processes crash.
type stalls struct {
	w *World
	// latest holds each controller's last observed configuration. durable is the same without the snapshots that the
	// controller has accepted but not installed, which a crash may lose.
	latest, durable map[*controller]configuration
	// entries holds the first entry that was applied at each index.
	entries map[uint64]etcdraft.AppliedEntry
}

// stage is a member's role in a configuration. Over a member's lifetime, its stage only rises.
type stage int

const (
	stageAbsent stage = iota
	stageLearner
	stageVoter
	stageRemoved
)

func (s stage) String() string { return [...]string{"absent", "learner", "voter", "removed"}[s] }

// configuration holds the stage of each member, by ID.
type configuration map[uint64]stage

// runStalls runs the scenario in a new world.
func (w *World) runStalls() {
	s := &stalls{
		w: w, latest: map[*controller]configuration{}, durable: map[*controller]configuration{},
		entries: map[uint64]etcdraft.AppliedEntry{},
	}
	w.stalls, w.ops.faults = s, true
	if err := w.bootControllers(); err != nil {
		w.violated("I1", "boot: %v", err)
		return
	}
	w.ops.at.life.spawn(s.write)
	w.ops.at.life.spawn(s.crashMembers)
	w.ops.at.life.spawn(s.changeMembers)
	w.ops.at.life.spawn(s.stallMembers)
	if !w.runUntil(2*w.opts.Faults, nil) {
		return
	}
	w.log("faults end")
	w.faultsOver = true // stalls, cuts and crashes end on their own timers
	before := uint64(len(s.entries))
	if !w.runUntil(w.now+w.opts.Bound, func() bool { return s.allApplied(before + 20) }) && w.violation == nil {
		w.dumpState()
		w.violated("liveness", "the controllers do not catch up within %s", w.opts.Bound)
	}
	w.checkEqualStates()
}

func (s *stalls) allApplied(index uint64) bool {
	return !slices.ContainsFunc(s.w.ctls, func(c *controller) bool {
		return !c.removed && !s.removed(c.id) && (!c.up() || c.machine.AppliedIndex() < index)
	})
}

// removed reports whether any controller has applied a member's removal.
func (s *stalls) removed(id uint64) bool {
	return slices.ContainsFunc(s.w.ctls, func(c *controller) bool { return c.driver.Removed(consensus.ID(id)) })
}

// write keeps the log growing, so that a member that is cut off soon needs a snapshot.
func (s *stalls) write(p *proc) {
	for {
		p.sleep(s.w.between(50*time.Millisecond, 400*time.Millisecond))
		for _, c := range s.w.members() {
			if c.up() && c.leads() {
				c.life.spawn(func(p *proc) { _, _ = c.do(p, &storagev1.Noop{}) })
			}
		}
	}
}

func (s *stalls) crashMembers(p *proc) {
	for w := s.w; !w.faultsOver; p.sleep(w.between(time.Second, 20*time.Second)) {
		if c := pick(w, w.members()); c.up() {
			c.crashBriefly()
		}
	}
}

func (s *stalls) changeMembers(p *proc) {
	for w := s.w; !w.faultsOver; p.sleep(w.between(0, 4*time.Second)) {
		w.ops.membership(p, 3+w.rng.IntN(3), 20)
	}
}

// stallMembers stalls a queue of one member at a time, and cuts that member off for a part of the stall.
func (s *stalls) stallMembers(p *proc) {
	for w := s.w; !w.faultsOver; p.sleep(w.between(0, 2*time.Second)) {
		c := pick(w, w.members())
		queue, name := &c.applies, "apply"
		if w.rng.IntN(4) == 0 {
			queue, name = &c.appends, "log"
		}
		before, cut, after := w.between(0, 6*time.Second), w.between(0, 20*time.Second), w.between(0, 4*time.Second)
		w.log("the %s queue of %s stalls for %s", name, c.host, before+cut+after)
		queue.stalledUntil = w.now + before + cut + after
		p.sleep(before)
		for _, other := range w.ctls {
			w.net.split(c.host, other.host, false)
		}
		p.sleep(cut)
		w.net.heal()
		p.sleep(after)
		if c.appends.nextSnapshot() >= 0 && len(c.applies.pending) > 0 {
			w.overtaken++
		}
	}
}

// raftConfiguration returns the configuration by which raft counts votes. The driver exports only the state machine's.
func raftConfiguration(d *etcdraft.Driver) configuration {
	field := reflect.ValueOf(d).Elem().FieldByName("rn")
	node := reflect.NewAt(field.Type().Elem(), field.UnsafePointer()).Interface().(*raft.RawNode)
	conf := configuration{}
	node.WithProgress(func(id uint64, _ raft.ProgressType, pr tracker.Progress) {
		conf[id] = stageOf(pr.IsLearner)
	})
	return conf
}

func stageOf(learner bool) stage {
	if learner {
		return stageLearner
	}
	return stageVoter
}

// restarted forgets the snapshots that c's previous process had not installed. s may be nil.
func (s *stalls) restarted(c *controller) {
	if s != nil {
		s.latest[c] = s.durable[c]
	}
}

// checkRaft checks that c's configuration has not gone back, and that it equals the state machine's unless a snapshot
// is pending. A leader's term must be on its disk, or it could lead that term again after a crash. s may be nil.
func (s *stalls) checkRaft(c *controller) {
	if s == nil {
		return
	}
	if term, saved := c.driver.Status().GetTerm(), c.log.HardState().GetTerm(); c.leads() && saved < term {
		s.w.violated("election", "%s leads term %d, but its disk has term %d", c.host, term, saved)
	}
	now, applied := raftConfiguration(c.driver), configuration{}
	for _, m := range c.driver.Members() {
		applied[uint64(m.ID)] = stageOf(m.Role == consensus.Learner)
	}
	installed := c.appends.nextSnapshot() < 0
	if installed && !maps.Equal(now, applied) {
		s.w.violated("membership", "%s: raft has %v, but the state machine has %v", c.host, now, applied)
	}
	for _, id := range slices.Sorted(maps.Keys(s.latest[c])) {
		was := s.latest[c][id]
		if now[id] == stageAbsent && (was == stageRemoved || s.removed(id)) {
			now[id] = stageRemoved
		}
		if now[id] < was {
			s.w.violated("membership", "%s: member %d goes back from %s to %s", c.host, id, was, now[id])
		}
	}
	s.latest[c] = now
	if installed {
		s.durable[c] = now
	}
}

// checkEntries checks that all controllers apply the same entry at each index. s may be nil.
func (s *stalls) checkEntries(c *controller, entries []etcdraft.AppliedEntry) {
	if s == nil {
		return
	}
	for _, e := range entries {
		if first, ok := s.entries[e.Index]; !ok {
			s.entries[e.Index] = e
		} else if first.ID != e.ID || first.Term != e.Term {
			s.w.violated("replicas", "%s applies %+v, but another member has applied %+v", c.host, e, first)
		}
	}
}
