package etcdraft_test

import (
	"errors"
	"math"
	"slices"
	"testing"

	"go.etcd.io/raft/v3"
	"go.etcd.io/raft/v3/raftpb"

	"github.com/naradctl/naradctl-plane/consensus"
	"github.com/naradctl/naradctl-plane/consensus/consensustest"
	"github.com/naradctl/naradctl-plane/consensus/etcdraft"
	"github.com/naradctl/naradctl-plane/test/rig/must"
)

// Durations in ticks.
const (
	second  = 10
	forever = math.MaxInt
)

// worker completes its whole queue once the queue has waited for latency ticks.
type worker struct {
	queue           []*raftpb.Message
	latency, waited int
}

func (w *worker) take(next *raftpb.Message) (batch []*raftpb.Message) {
	if len(w.queue) == 0 {
		w.waited = 0
	}
	if next != nil {
		w.queue = append(w.queue, next)
	}
	if w.waited >= w.latency {
		batch, w.queue = w.queue, nil
	}
	return batch
}

// timed runs three Drivers in lockstep, with a perfect network and slow storage. The leader gets a proposal in each
// tick. Members are indexed from 0, and member 0 leads first.
type timed struct {
	*sim
	logs, machines [3]worker
	down           [3]bool
}

func newTimed(t *testing.T) *timed {
	c := &timed{sim: newSim(t, 0)}
	must.OK(t, c.members[0].driver.Campaign())
	c.pass(second)
	return c
}

func (c *timed) pass(ticks int) {
	for range ticks {
		for i, m := range c.members {
			c.logs[i].waited++
			c.machines[i].waited++
			m.driver.Tick()
			_ = m.driver.Propose(etcdraft.Proposal{Command: []byte("x")}) // only a leader accepts it
			c.work(i)
		}
		for ; len(c.net) > 0; c.net = c.net[1:] {
			if m := c.net[0]; !c.down[m.GetFrom()-1] && !c.down[m.GetTo()-1] {
				must.OK(c.t, c.members[m.GetTo()-1].driver.Step(m))
				c.work(int(m.GetTo() - 1))
			}
		}
	}
}

func (c *timed) work(i int) {
	m := c.members[i]
	for {
		w, ok := m.driver.Ready()
		c.send(m, w.Messages)
		appends, applies := c.logs[i].take(w.Append), c.machines[i].take(w.Apply)
		if !ok && len(appends)+len(applies) == 0 {
			return
		}
		must.OK(c.t, m.driver.Persist(appends, nil))
		c.send(m, m.driver.Persisted(appends))
		applied, err := m.driver.Apply(applies)
		must.OK(c.t, err)
		m.driver.Applied(applied)
	}
}

func (c *timed) leader() int {
	return slices.IndexFunc(c.members, func(m *simMember) bool {
		return m.driver.Status().RaftState == raft.StateLeader && !c.down[m.id-1]
	})
}

// want checks the leader, and the number of elections after the first one.
func (c *timed) want(leader int, elections uint64) {
	c.t.Helper()
	const firstTerm = 2
	if got := c.members[leader].driver.Status().GetTerm() - firstTerm; c.leader() != leader || got != elections {
		c.t.Fatalf("member %d leads after %d elections, want %d after %d", c.leader(), got, leader, elections)
	}
}

func TestStalledLeaderHandsOverOnlyToAHealthyVoter(t *testing.T) {
	for name, tc := range map[string]struct {
		logs, machines [3]int
		down           [3]bool
		leader         int
	}{
		"hung log":                       {logs: [3]int{forever}, leader: 1},
		"hung state machine":             {machines: [3]int{forever}, leader: 1},
		"a follower cannot apply":        {logs: [3]int{forever}, machines: [3]int{1: forever}, leader: 2},
		"the old leader's vote is cast":  {machines: [3]int{forever}, down: [3]bool{1: true}, leader: 2},
		"the old leader's vote is stuck": {logs: [3]int{forever}, down: [3]bool{1: true}},
		"two hung logs":                  {logs: [3]int{forever, forever}},
		"a slow leader that advances":    {logs: [3]int{2 * second}},
		"slow logs everywhere":           {logs: [3]int{4 * second, 2 * second, 3 * second}},
		"slow state machines everywhere": {machines: [3]int{4 * second, 2 * second, 3 * second}},
	} {
		t.Run(name, func(t *testing.T) {
			c := newTimed(t)
			c.down = tc.down
			for i := range c.members {
				c.logs[i].latency, c.machines[i].latency = tc.logs[i], tc.machines[i]
			}
			for _, ticks := range []int{4 * second, 30 * second} {
				c.pass(ticks)
				c.want(tc.leader, uint64(min(1, tc.leader)))
			}
		})
	}
}

func TestStallsOfEveryLeaderStopCausingElections(t *testing.T) {
	c := newTimed(t)
	for range 10 {
		machine := &c.machines[c.leader()]
		machine.latency = forever
		c.pass(5 * second)
		machine.latency = 0
		c.pass(5 * second)
	}
	c.want(0, 2)
	c.logs[0].latency = forever
	c.pass(7 * second)
	c.want(2, 3)
}

func TestStalledMemberLeadsOnlyAfterItsRecovery(t *testing.T) {
	c := newTimed(t)
	c.machines[1].latency = forever
	c.pass(4 * second)
	c.members[0].driver.TransferLeadership(2)
	c.pass(2 * second)
	c.want(0, 0)
	c.down[0] = true
	for c.members[2].driver.Status().Lead == 1 {
		must.OK(t, c.members[1].driver.Campaign())
		c.pass(1)
	}
	c.want(2, 1)
	c.machines[1].latency = 0
	c.pass(second)
	c.members[2].driver.TransferLeadership(2)
	c.pass(second)
	c.want(1, 2)
}

// The stalled member has the longest log, so the healthy member can lead only after the stalled one.
func TestStalledMemberCampaignsIfNobodyLeads(t *testing.T) {
	c := newTimed(t)
	c.machines[1].latency, c.down[2] = forever, true
	c.pass(4 * second)
	c.down = [3]bool{0: true}
	c.pass(10 * second)
	c.want(2, 2)
}

func TestQueueOfAHungLogStopsGrowing(t *testing.T) {
	c := newTimed(t)
	c.logs[0].latency = forever
	c.pass(12 * second)
	queued := len(c.logs[0].queue)
	c.pass(10 * second)
	if now := len(c.logs[0].queue); now != queued {
		t.Fatalf("the queue has grown from %d to %d", queued, now)
	}
	c.compact(c.members[1])
	c.pass(second)
	c.logs[0].latency = 0
	c.pass(second)
	c.want(1, 1)
	if got, want := c.members[0].machine.AppliedIndex(), c.members[1].machine.AppliedIndex(); got != want {
		t.Fatalf("the repaired member is at index %d of %d", got, want)
	}
}

func TestStalledLeaderReleasesItsProposals(t *testing.T) {
	c, ctx := running(t, 3), consensustest.Context(t)
	var old int
	consensustest.Eventually(t, "a stalled leader gives up a proposal", func() bool {
		old = consensustest.Leader(t, c)
		release := c.Machine(old).Hold()
		t.Cleanup(release)
		_, _, err := c.Backend(old).Propose(ctx, []byte("x"))
		must.OK(t, ctx.Err())
		if !errors.Is(err, consensus.ErrOutcomeUnknown) {
			release() // an election has come first
			return false
		}
		return true
	})
	consensustest.Eventually(t, "the new leader refuses the stalled member as its successor", func() bool {
		b := c.Backend(consensustest.Leader(t, c))
		st := b.Status()
		return !st.Stalled && st.Members[old].Stalled &&
			errors.Is(b.TransferLeadership(ctx, st.Members[old].ID), consensus.ErrNotReady)
	})
}
