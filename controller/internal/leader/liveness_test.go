package leader

import (
	"context"
	"errors"
	"testing"
	"testing/synctest"
	"time"

	"github.com/naradctl/naradctl-plane/consensus"
	"github.com/naradctl/naradctl-plane/fsm"
	"github.com/naradctl/naradctl-plane/internal/cluster"
	"github.com/naradctl/naradctl-plane/internal/rpc/wire"
	storagev1 "github.com/naradctl/naradctl-plane/proto/naradplane/storage/v1"
	planev1 "github.com/naradctl/naradctl-plane/proto/naradplane/v1"
)

func heartbeat(id cluster.NodeID, inc cluster.Incarnation) *planev1.HeartbeatRequest {
	return &planev1.HeartbeatRequest{NodeId: string(id), Incarnation: uint64(inc), Address: address(id)}
}

func (l *lab) heartbeat(id cluster.NodeID, inc cluster.Incarnation) error {
	l.t.Helper()
	_, err := l.leader().Agents.Heartbeat(l.ctx, heartbeat(id, inc))
	return err
}

func TestI10MarkDeadNamesIncarnationAndLastHWMs(t *testing.T) {
	inLab(t, 1, func(l *lab) {
		l.join("a", "b")
		p := cluster.PartitionID{Topic: l.topic("t", 1).ID}
		l.agent("a", func(a *agent) {
			a.report.OutboundHwms = []*planev1.PartitionOffset{{Partition: wire.PartitionToProto(p), Offset: 42}}
		})
		l.pass(4 * time.Second)
		l.agent("a", func(a *agent) { a.silent = true })
		l.pass(27 * time.Second)
		if n := l.node("a"); n.Status != cluster.NodeAlive {
			t.Fatal("declared dead before dead_after")
		}
		l.pass(5 * time.Second)
		n := l.node("a")
		if n.Status != cluster.NodeDead || len(n.DeadHWMs) != 1 || n.DeadHWMs[0].Offset != 42 {
			t.Fatalf("after dead_after: %+v", n)
		}
		if l.node("b").Status != cluster.NodeAlive {
			t.Fatal("b sent heartbeats and was declared dead")
		}
		l.wants(cluster.ReasonStaleIncarnation, l.heartbeat("a", 1))
		l.register("a", 2, "")
		if err := l.heartbeat("a", 2); err != nil {
			t.Fatalf("after registering anew: %v", err)
		}
		l.wants(cluster.ReasonStaleIncarnation, l.heartbeat("a", 1))
		// A delayed registration of the old incarnation is refused.
		l.refused(cluster.ReasonStaleIncarnation)(l.leader().Agents.RegisterNode(l.ctx, &planev1.RegisterNodeRequest{
			NodeId: "a", StoreId: "store-a", Incarnation: 1, Address: address("a")}))
		must(t, l.heartbeat("a", 2))
	})
}

// Each election resets the heartbeat deadlines. With a hundred leaders that each last less than dead_after, no node is
// declared dead, even without heartbeats.
func TestLeaderChangesDeclareNobodyDead(t *testing.T) {
	inLab(t, 3, func(l *lab) {
		l.join("a", "b")
		l.agent("a", func(a *agent) { a.silent = true })
		l.agent("b", func(a *agent) { a.silent = true })
		for i := range 100 {
			l.g.Lead(i%3 + 1)
			l.pass(29 * time.Second)
		}
		for _, id := range []cluster.NodeID{"a", "b"} {
			if n := l.node(id); n.Status != cluster.NodeAlive {
				t.Fatalf("node %s was declared dead", id)
			}
		}
		l.pass(2 * time.Second)
		if n := l.node("a"); n.Status != cluster.NodeDead {
			t.Fatal("a leader that lived through dead_after gave no verdict")
		}
	})
}

// A leader that had no quorum for longer than dead_after could not accept heartbeats, so it declares no node dead when
// it recovers. A node that stays silent afterwards is declared dead.
func TestStalledLeaderDeclaresNobodyDead(t *testing.T) {
	inLab(t, 1, func(l *lab) {
		l.join("a", "b")
		l.pass(4 * time.Second)
		l.g.Lag(1)
		_, _ = l.leader().Propose(l.ctx, fsm.Command(&storagev1.Noop{}))
		<-time.After(time.Minute)
		l.g.Catch(1)
		l.agent("a", func(a *agent) { a.silent = true })
		l.pass(20 * time.Second)
		for _, id := range []cluster.NodeID{"a", "b"} {
			if n := l.node(id); n.Status != cluster.NodeAlive {
				t.Errorf("node %s was declared dead by a leader that had heard nobody", id)
			}
		}
		l.pass(20 * time.Second)
		if l.node("a").Status != cluster.NodeDead || l.node("b").Status != cluster.NodeAlive {
			t.Errorf("a is silent and %s, b is heard and %s", l.node("a").Status, l.node("b").Status)
		}
	})
}

// A heartbeat is refused while MarkDead is in the log but not yet applied.
func TestI10NoLeaseWhileMarkDeadIsPending(t *testing.T) {
	inLab(t, 3, func(l *lab) {
		l.join("a")
		l.agent("a", func(a *agent) { a.silent = true })
		l.g.Hold()
		l.pass(31 * time.Second)
		if l.g.Held() != 1 {
			t.Fatalf("%d proposals are on their way, want the verdict", l.g.Held())
		}
		if l.node("a").Status != cluster.NodeAlive {
			t.Fatal("the verdict is applied already")
		}
		l.wants(cluster.ReasonStaleIncarnation, l.heartbeat("a", 1))
		// The proposal times out with an unknown outcome, so the death stays pending.
		l.pass(15 * time.Second)
		l.wants(cluster.ReasonStaleIncarnation, l.heartbeat("a", 1))
		l.g.Release()
		synctest.Wait()
		if l.node("a").Status != cluster.NodeDead {
			t.Fatal("the verdict was not applied")
		}
		l.wants(cluster.ReasonStaleIncarnation, l.heartbeat("a", 1))
	})
}

// If MarkDead is lost in a leader change, it can no longer be applied, and the next leader accepts heartbeats.
func TestMarkDeadLostInALeaderChange(t *testing.T) {
	inLab(t, 3, func(l *lab) {
		l.join("a")
		l.agent("a", func(a *agent) { a.silent = true })
		l.g.Hold()
		l.pass(31 * time.Second)
		l.g.Lead(0)
		l.g.Release()
		l.g.Lead(2)
		synctest.Wait()
		if err := l.heartbeat("a", 1); err != nil {
			t.Fatalf("the new leader refused a living node: %v", err)
		}
		// The old leader also resets its state when it is elected again.
		l.g.Lead(1)
		synctest.Wait()
		if err := l.heartbeat("a", 1); err != nil {
			t.Fatalf("after leading again: %v", err)
		}
	})
}

func TestI10DeposedLeaderRenewsNoLease(t *testing.T) {
	inLab(t, 3, func(l *lab) {
		l.join("a")
		old := l.leader()
		l.g.Lead(2)
		_, err := old.Agents.Heartbeat(l.ctx, heartbeat("a", 1))
		l.wants(cluster.ReasonNoLeader, err)
		// A new leader renews no lease before it has applied the first entry of its term.
		l.g.Lag(3)
		l.g.Lead(3)
		l.refused(cluster.ReasonNoLeader)(l.ctls[2].Agents.Heartbeat(l.ctx, heartbeat("a", 1)))
		l.g.Catch(3)
		if err := l.heartbeat("a", 1); err != nil {
			t.Fatalf("once current: %v", err)
		}
	})
}

func TestDrainFlagSurvivesRegistrations(t *testing.T) {
	inLab(t, 3, func(l *lab) {
		l.join("a", "b")
		l.topic("t", 4)
		l.g.OK(l.leader().Nodes.Decommission(l.ctx, &planev1.DecommissionRequest{Id: "a", Reason: "disk swap"}))
		for i := range 50 {
			l.register("a", cluster.Incarnation(i+2), "")
			if i%10 == 0 {
				l.g.Lead(i/10%3 + 1)
				synctest.Wait()
			}
		}
		if n := l.node("a"); !n.Draining || n.DrainReason != "disk swap" {
			t.Fatalf("after 50 registrations: %+v", n)
		}
		l.g.OK(l.leader().Nodes.CancelDecommission(l.ctx, &planev1.CancelDecommissionRequest{Id: "a"}))
		if l.node("a").Draining {
			t.Fatal("the operator's cancellation did not clear the mark")
		}
	})
}

func TestSecondAgentWithOneID(t *testing.T) {
	inLab(t, 1, func(l *lab) {
		l.join("a")
		reg := func(store string, inc uint64, addr string) error {
			_, err := l.leader().Agents.RegisterNode(l.ctx, &planev1.RegisterNodeRequest{
				NodeId: "a", StoreId: store, Incarnation: inc, Address: addr,
			})
			return err
		}
		// A different data directory is refused permanently, with a remedy.
		err := l.wants(cluster.ReasonForeignStore, reg("store-other", 9, address("a")))
		if err.Message == "" {
			t.Fatal("the refusal says nothing")
		}
		// A copy of the data directory is refused while the first agent holds its lease.
		e := l.wants(cluster.ReasonBlocked, reg("store-a", 9, "elsewhere.example:7000"))
		if e.RetryAfter <= 0 || e.RetryAfter > 10*time.Second {
			t.Fatalf("retry after %s", e.RetryAfter)
		}
		if err := l.heartbeat("a", 1); err != nil {
			t.Fatalf("the first agent lost its session: %v", err)
		}
		// The copy's heartbeats do not renew the first agent's lease.
		theirs := heartbeat("a", 1)
		theirs.Address = "elsewhere.example:7000"
		_, herr := l.leader().Agents.Heartbeat(l.ctx, theirs)
		l.wants(cluster.ReasonStaleIncarnation, herr)
		// Once the first agent's lease has expired, its data directory may start on another host.
		l.agent("a", func(a *agent) { a.silent = true })
		l.pass(12 * time.Second)
		if err := reg("store-a", 9, "elsewhere.example:7000"); err != nil {
			t.Fatalf("after the lease ran out: %v", err)
		}
	})
}

// A round whose copy of the state predates a registration does not drop the new session.
func TestRegistrationDuringARoundKeepsItsSession(t *testing.T) {
	inLab(t, 1, func(l *lab) {
		l.join("a")
		c := l.leader()
		before := c.readFull()
		l.join("b")
		c.live.Sync(before.Nodes, time.Now())
		if !c.live.Session("b").Reported() {
			t.Fatal("the session of a node that registered meanwhile was forgotten")
		}
	})
}

// A proposal that times out has an unknown outcome and is not reported as a refusal.
func TestI8UnknownOutcomeIsNotARefusal(t *testing.T) {
	inLab(t, 3, func(l *lab) {
		l.g.Hold()
		_, err := l.leader().Propose(l.ctx, fsm.Command(&storagev1.Noop{}))
		if !errors.Is(err, consensus.ErrOutcomeUnknown) || cluster.AsError(err) != nil {
			t.Fatalf("after the time-out: %v", err)
		}
		ctx, cancel := context.WithTimeout(l.ctx, time.Second)
		defer cancel()
		_, err = l.leader().Propose(ctx, fsm.Command(&storagev1.Noop{}))
		if !errors.Is(err, consensus.ErrOutcomeUnknown) || cluster.AsError(err) != nil {
			t.Fatalf("after the caller's: %v", err)
		}
		// A follower can never commit the proposal, so its error is definite.
		l.refused(cluster.ReasonNoLeader)(l.ctls[1].Propose(l.ctx, fsm.Command(&storagev1.Noop{})))
	})
}
