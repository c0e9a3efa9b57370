package cluster_test

import (
	"context"
	"fmt"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/naradctl/naradctl-plane/internal/cluster"
	"github.com/naradctl/naradctl-plane/internal/rpc/wire"
	planev1 "github.com/naradctl/naradctl-plane/proto/naradplane/v1"
	"github.com/naradctl/naradctl-plane/test/rig/harness"
	"github.com/naradctl/naradctl-plane/test/rig/history"
)

// historyClients are clients that set targets and read assignments, each through one controller, and record the
// history.
type historyClients struct {
	*env
	topic    *planev1.Topic
	register *history.Assignments
	began    time.Time
	reads    atomic.Int64
	moves    atomic.Int64
}

func (c *historyClients) now() time.Duration { return time.Since(c.began) }

func valueOf(a *planev1.Assignment) history.Value {
	return history.Value{Owner: a.GetOwner(), Target: a.GetTarget(), Move: a.GetMoveId(), Epoch: a.GetEpoch()}
}

// read reads the partitions in turn through one controller.
func (c *historyClients) read(ctx context.Context, address string) {
	for i := uint32(0); ctx.Err() == nil; i++ {
		c.readOne(ctx, address, i%c.topic.GetPartitions())
	}
}

func (c *historyClients) readOne(ctx context.Context, address string, index uint32) bool {
	p := c.register.Call(fmt.Sprint(index), history.Op{}, c.now())
	attempt, cancel := context.WithTimeout(ctx, 10*time.Second)
	defer cancel()
	got, err := c.cluster.ClientsOf(address).GetAssignment(attempt,
		&planev1.GetAssignmentRequest{TopicId: c.topic.GetTopicId(), Index: index})
	if err != nil {
		p.Drop()
		return false
	}
	p.Done(valueOf(got.GetAssignment()), c.now())
	c.reads.Add(1)
	return true
}

// move moves the partitions to each agent in turn.
func (c *historyClients) move(ctx context.Context, address string, agents []string) {
	for i := 0; ctx.Err() == nil; i++ {
		if !c.readOne(ctx, address, uint32(i)%c.topic.GetPartitions()) {
			continue // writes to an unreachable controller would add many unknown outcomes
		}
		index, to := uint32(i)%c.topic.GetPartitions(), agents[i/int(c.topic.GetPartitions())%len(agents)]
		p := c.register.Call(fmt.Sprint(index), history.Op{Kind: history.SetTarget, To: to}, c.now())
		attempt, cancel := context.WithTimeout(ctx, 5*time.Second)
		got, err := c.cluster.ClientsOf(address).StartMove(attempt, &planev1.StartMoveRequest{
			Topic: c.topic.GetName(), Index: index, To: to,
		})
		cancel()
		switch {
		case err == nil:
			p.Done(valueOf(got.GetAssignment()), c.now())
			c.moves.Add(1)
		case cluster.ReasonOf(wire.ErrorFromConnect(err)) != 0: // a definite refusal
			p.Drop()
		}
	}
}

// more waits for further reads and moves.
func (c *historyClients) more(reads, moves int64) {
	c.Helper()
	reads, moves = reads+c.reads.Load(), moves+c.moves.Load()
	c.until("clients make progress", func() error {
		r, m := c.reads.Load(), c.moves.Load()
		return harness.Check(r >= reads && m >= moves, "%d of %d reads, %d of %d moves", r, reads, m, moves)
	})
}

// TestI1AssignmentsAreLinearizable reads and writes through every controller while the leader is paused beyond an
// election, resumed and killed. The recorded history must be linearizable.
func TestI1AssignmentsAreLinearizable(t *testing.T) {
	e := start(t, 3, 3)
	c := &historyClients{
		env: e, topic: e.topic("orders", 3), register: history.NewAssignments(false), began: time.Now(),
	}
	ctx, stop := context.WithCancel(e.ctx)
	defer stop()
	var wg sync.WaitGroup
	for _, address := range e.cluster.ControllerAddresses() {
		wg.Go(func() { c.read(ctx, address) })
		wg.Go(func() { c.read(ctx, address) })
		wg.Go(func() { c.move(ctx, address, []string{"agent-1", "agent-2", "agent-3"}) })
	}
	for range 3 {
		c.more(50, 5)
		leader := e.leader()
		e.must(leader.Signal(syscall.SIGSTOP))
		c.more(20, 5) // the others elect a leader, while reads queue up in the paused one
		e.must(leader.Signal(syscall.SIGCONT))
		c.more(50, 5)
		leader = e.leader()
		e.must(leader.Kill())
		c.more(20, 5)
		e.must(leader.Start())
	}
	stop()
	wg.Wait()
	all, unknown := c.register.Len()
	faults, undecided := c.register.Check(history.SearchLimit)
	if all == unknown {
		t.Error("nothing was answered: the test showed nothing")
	}
	t.Logf("%d operations, %d of them without an answer", all, unknown)
	if undecided > 0 {
		t.Errorf("the linearizability of %d histories is undecided", undecided)
	}
	for _, f := range faults {
		t.Errorf("linearizable: %s", f)
	}
}
