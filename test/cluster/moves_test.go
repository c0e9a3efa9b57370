package cluster_test

import (
	"errors"
	"fmt"
	"io"
	"io/fs"
	"net/http"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/naradctl/naradctl-plane/internal/faults"
	planev1 "github.com/naradctl/naradctl-plane/proto/naradplane/v1"
	"github.com/naradctl/naradctl-plane/test/rig/harness"
)

// TestSilentDestination blocks the destination between install and flip. The source must resume writes
// automatically, even if it is killed after the TTL expires, after the revocation, or after the thaw. The late flip is
// refused, and a later attempt completes.
func TestSilentDestination(t *testing.T) {
	t.Parallel()
	e := start(t, 3, 2)
	topic := e.orders(1, 1<<20)
	for _, point := range []string{"", faults.HandoffExpired, faults.HandoffRevoked, faults.HandoffThawed} {
		from, to := e.way("orders", 0)
		silent, died := e.arm(to, faults.MoveInstalled, "block", topic.GetTopicId()), func() {}
		if point != "" {
			record := e.arm(from, point, "kill", topic.GetTopicId())
			died = func() { e.diesAt(from, record) }
		}
		move := e.begin("orders", 0, to)
		e.struck(silent)
		died()
		e.until("the source revokes", func() error {
			a := e.assignment("orders", 0)
			return harness.Check(a.GetOwner() == from && a.GetMoveId() == move && a.GetHandoff() == 1 &&
				!a.GetGranted(), "it is %v", a)
		})
		e.flows(200)
		e.must(harness.DisarmFaults(e.ctx, e.cluster.Process(to)))
		e.moved("orders", 0, to)
		got, err := e.cluster.API.Assignment(e.ctx, topic.GetTopicId(), 0, move)
		e.must(err)
		if h := got.GetOutcome().GetHandoff(); got.GetOutcome() != nil && h < 2 {
			t.Errorf("the move flipped by handoff %d, want a later one than the revoked", h)
		}
	}
	e.verdict()
}

// TestSourceStopsAtTheManifest pauses the frozen source before it sends the final manifest, for less and for more
// than dead_after. The destination must wait or give up, and never complete the handoff without that manifest.
func TestSourceStopsAtTheManifest(t *testing.T) {
	t.Parallel()
	for _, long := range []bool{false, true} {
		t.Run(fmt.Sprintf("until it is declared dead: %t", long), func(t *testing.T) {
			e := start(t, 3, 2)
			topic := e.orders(1, 1<<20)
			from, to := e.way("orders", 0)
			record := e.arm(from, faults.HandoffFrozen, "block", topic.GetTopicId())
			move := e.begin("orders", 0, to)
			e.struck(record)
			source := e.cluster.Process(from)
			e.must(source.Signal(syscall.SIGSTOP))
			stopped := time.Now()
			e.until("it is stopped for long enough", func() error {
				if a := e.assignment("orders", 0); a.GetOwner() == to {
					got, err := e.cluster.API.Assignment(e.ctx, topic.GetTopicId(), 0, move)
					e.must(err)
					if got.GetOutcome().GetKind() != planev1.OutcomeKind_OUTCOME_KIND_FORCED {
						return harness.Fatal(fmt.Errorf("it flipped without a final manifest: %v", got))
					}
				}
				dead := e.members()[from].GetNode().GetStatus() == planev1.NodeStatus_NODE_STATUS_DEAD
				return harness.Check((dead || !long) && time.Since(stopped) >= time.Second, "stopped for %s",
					time.Since(stopped))
			})
			e.must(source.Signal(syscall.SIGCONT))
			e.must(harness.DisarmFaults(e.ctx, source))
			e.moved("orders", 0, to)
			e.verdict()
		})
	}
}

// TestI2KillInsideAnAppend kills an agent under load at three points: after a write but before its sync, after the sync
// but before the ack, and after a record was queued but before the ack.
func TestI2KillInsideAnAppend(t *testing.T) {
	t.Parallel()
	e := start(t, 3, 3)
	topic := e.orders(4, 0)
	for _, point := range []string{faults.AppendWritten, faults.AppendSynced, faults.IngressSynced} {
		for i, agent := range e.cluster.Agents[:2] {
			record, other := e.arm(agent.Name, point, "kill", topic.GetTopicId()), e.cluster.Agents[1-i]
			if point == faults.IngressSynced {
				// Records enter the ingress queue only while their owner is unavailable.
				e.load.Produce(e.ctx, harness.Producer{
					Topic: "orders", Batch: 50, Size: 100, Pause: 5 * time.Millisecond, Start: i,
				})
				e.must(other.Kill())
			}
			e.diesAt(agent.Name, record)
			if point == faults.IngressSynced {
				e.starts(other)
			}
			e.must(e.cluster.WaitReady(e.ctx, agent))
		}
	}
	e.verdict()
}

// TestKillControllers kills the controllers during moves under load, first one at a time and then all together.
// Their states must be equal at the end.
func TestKillControllers(t *testing.T) {
	t.Parallel()
	e := start(t, 3, 2)
	e.orders(6, 0)
	all := e.cluster.Controllers
	for round, killed := range [][]*harness.Process{all[:1], all[1:2], all[2:], all, all, all} {
		_, to := e.way("orders", uint32(round))
		e.begin("orders", uint32(round), to)
		for _, p := range killed {
			e.must(p.Kill())
		}
		for _, p := range killed {
			e.must(p.Start()) // Without a quorum none is ready.
		}
		e.moved("orders", uint32(round), to)
	}
	_, _, err := harness.OneState(e.ctx, all)
	e.must(err)
	e.verdict()
}

// TestSlowBodyAcrossAMove moves a partition while two clients are sending request bodies. One completes its request,
// and all its records must arrive. The other disconnects, and none of its records may.
func TestSlowBodyAcrossAMove(t *testing.T) {
	t.Parallel()
	e := start(t, 1, 2)
	e.topic("slow", 1)
	produce := func(body io.Reader) chan error {
		answered := make(chan error, 1)
		go func() {
			status, text, err := rest(e.ctx, http.MethodPost,
				"http://"+e.cluster.Agents[0].Address+"/v1/topics/slow/produce", body)
			if err == nil && status != http.StatusOK {
				err = fmt.Errorf("%d: %s", status, text)
			}
			answered <- err
		}()
		return answered
	}
	whole, write := io.Pipe()
	half, abandon := io.Pipe()
	answered, left := produce(whole), produce(half)
	const records = 200 // sent before the move, and again after it
	one := `{"value":"` + strings.Repeat("QUJD", 1000) + `"}`
	for _, w := range []io.Writer{write, abandon} {
		e.must2(io.WriteString(w, `{"records":[`+one+strings.Repeat(","+one, records-1)))
	}
	_, to := e.way("slow", 0)
	e.move("slow", 0, to)
	e.must2(io.WriteString(write, strings.Repeat(","+one, records)+"]}"))
	e.must(write.Close())
	e.must(<-answered)
	_ = abandon.CloseWithError(errors.New("the client leaves"))
	if <-left == nil {
		t.Error("half a request was answered with success")
	}
	seen, last := 0, -1
	for last != 0 || seen == 0 {
		last = strings.Count(e.does("consume", "slow", "-g", "g", "--ack", "--format", "%o"), "\n")
		seen += last
	}
	if seen != 2*records {
		t.Errorf("%d records are there, want the %d of the slow client", seen, 2*records)
	}
}

// TestKillAtEveryPoint kills the source, the destination or the leader after each effect of a move, and kills the
// leader while an agent is blocked at such a point. After each restart the move must finish without loss.
func TestKillAtEveryPoint(t *testing.T) {
	t.Parallel()
	for name, story := range map[string]func(*env, *planev1.Topic){
		"the agent dies": func(e *env, topic *planev1.Topic) {
			for _, point := range slices.Concat(sourcePoints, destinationPoints) {
				e.moveWithFault(topic, point, "kill", func(agent, record string) {
					killed := e.members()[agent].GetNode().GetIncarnation()
					e.diesAt(agent, record)
					// A slow start gets the agent declared dead, and the next move to it would be refused.
					e.until(agent+" registers again", func() error {
						return harness.Check(e.members()[agent].GetNode().GetIncarnation() > killed, "it has not")
					})
				})
			}
		},
		"the leader dies while the agent waits": func(e *env, topic *planev1.Topic) {
			for _, point := range slices.Concat(sourcePoints, destinationPoints) {
				e.moveWithFault(topic, point, "block", func(process, record string) {
					e.struck(record)
					e.restart(e.leader())
					e.must(harness.DisarmFaults(e.ctx, e.cluster.Process(process)))
				})
			}
		},
		"the leader dies at its own points": func(e *env, topic *planev1.Topic) {
			e.moveWithFault(topic, faults.LeaderFlipAsked, "kill", e.diesAt)
			e.moveWithFault(topic, faults.LeaderFlipApplied, "kill", e.diesAt)
			e.leaderDiesPlanning(faults.LeaderProposed)
			e.leaderDiesPlanning(faults.LeaderPlanned)
		},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			e := start(t, 3, 2)
			story(e, e.orders(4, 4<<20))
			e.verdict()
		})
	}
}

// The agents' fault points in a move.
var (
	sourcePoints = []string{
		faults.HandoffMarked, faults.HandoffGranted, faults.HandoffFrozen,
		faults.ReclaimConfirmed, faults.ReclaimDeleted,
	}
	destinationPoints = []string{
		faults.MoveBegun, faults.MoveFileStaged, faults.MoveSealedSynced, faults.MoveConverged, faults.MoveFrozen,
		faults.MoveTailStaged, faults.MoveVerified, faults.MoveInstalled, faults.MoveFlipReply, faults.MoveFlipped,
		faults.MoveOpened, faults.MoveReported,
	}
)

// moveWithFault moves orders/0 with a fault armed at a point, and calls strike once the move has begun.
func (e *env) moveWithFault(topic *planev1.Topic, point, action string, strike func(process, record string)) {
	e.Helper()
	from, to := e.way("orders", 0)
	process := e.leader().Name
	if slices.Contains(sourcePoints, point) {
		process = from
	} else if slices.Contains(destinationPoints, point) {
		process = to
	}
	began, record := time.Now(), e.arm(process, point, action, topic.GetTopicId())
	e.begin("orders", 0, to)
	strike(process, record)
	e.moved("orders", 0, to)
	e.reclaimed(topic, 0)
	e.Logf("%s at %s, %s: %s -> %s, ended after %s",
		process, point, action, from, to, time.Since(began).Round(time.Millisecond))
}

// leaderDiesPlanning adds an agent and kills the leader at a fault point in planning or starting a move to it.
func (e *env) leaderDiesPlanning(point string) {
	e.Helper()
	leader := e.leader().Name
	record := e.arm(leader, point, "kill", 0)
	name := fmt.Sprintf("agent-%d", len(e.cluster.Agents)+1)
	e.must2(e.cluster.AddAgent(e.ctx, name))
	e.set(&settings{RebalancePaused: new(false)})
	e.diesAt(leader, record)
	e.until(name+" has its share", func() error {
		m := e.members()[name]
		return harness.Check(m.GetOwned() == 1 && m.GetInbound() == 0, "it owns %d, %d inbound",
			m.GetOwned(), m.GetInbound())
	})
}

// TestDecommissionTheLeadersHost runs a controller and an agent on each of four hosts, and decommissions the
// leader's host. Leadership moves and its voter is removed. min_voters then refuses the next decommission.
func TestDecommissionTheLeadersHost(t *testing.T) {
	t.Parallel()
	e := start(t, 3, 0)
	_, err := e.cluster.AddController("ctl-4")
	e.must(err)
	e.must(e.cluster.API.AwaitVoters(e.ctx, 4))
	for i := range 4 {
		e.must2(e.cluster.AddAgent(e.ctx, fmt.Sprintf("agent-%d", i+1), "--voter", fmt.Sprintf("ctl-%d", i+1)))
	}
	e.load.SetAgents(e.cluster.AgentAddresses())
	e.create("orders", 8)
	e.traffic("orders")
	leader := e.leader().Name
	host := "agent-" + strings.TrimPrefix(leader, "ctl-")
	e.does("cluster", "decommission", host, "--wait", "--yes", "--timeout", "90s")
	e.must(e.cluster.API.AwaitVoters(e.ctx, 3))
	now := e.leader().Name
	if now == leader {
		t.Errorf("%s still leads", leader)
	}
	e.without(host)
	e.must(e.cluster.Process(host).Stop(15 * time.Second))
	next := "agent-" + strings.TrimPrefix(now, "ctl-")
	e.wants(3, "min_voters=3, voters=3", "cluster", "decommission", next, "--yes")
	e.wants(3, "cluster maintenance start "+next+" --evacuate", "cluster", "decommission", next, "--yes")
	e.verdict()
}

// TestThousandEmptyPartitions drains a thousand never-written partitions, with traffic on other partitions.
// It runs alone, because it saturates the CPU and the disk.
func TestThousandEmptyPartitions(t *testing.T) {
	e := start(t, 3, 2, "--lease-ttl", "3s", "--dead-after", "8s")
	e.create("empty", 2000)
	e.create("orders", 2)
	e.traffic("orders")
	moves := e.members()["agent-2"].GetOwned()
	if moves < 1000 {
		t.Fatalf("agent-2 owns %d partitions, want at least 1000", moves)
	}
	began := time.Now()
	e.does("cluster", "decommission", "agent-2", "--wait", "--yes", "--timeout", "7m")
	took := time.Since(began)
	t.Logf("%d partitions drained in %s, %.0f/s", moves, took.Round(time.Millisecond), float64(moves)/took.Seconds())
	as, err := e.cluster.API.Assignments(e.ctx, "empty")
	e.must(err)
	for _, a := range as {
		if a.GetOwner() != "agent-1" || a.GetTarget() != "" {
			t.Fatalf("partition %d is at %s, target %q", a.GetPartition().GetIndex(), a.GetOwner(), a.GetTarget())
		}
	}
	e.load.SetAgents(e.cluster.AgentAddresses()[:1])
	e.verdict()
}

// stagedBytes returns the size of a node's staged files.
func (e *env) stagedBytes(node string) (n int64) {
	_ = filepath.WalkDir(filepath.Join(e.cluster.Dir, node, "store",
		"staging"), func(_ string, d fs.DirEntry, err error) error {
		if err == nil && filepath.Ext(d.Name()) == ".log" {
			if info, err := d.Info(); err == nil {
				n += info.Size()
			}
		}
		return nil
	})
	return n
}

// TestThrottledCopyResumes kills the destination, the source and the leader in turn during a copy at 1 MB/s. The
// copy must resume: staged data and reported progress may shrink only by unsynced data and the block being written.
func TestThrottledCopyResumes(t *testing.T) {
	t.Parallel()
	e := start(t, 3, 2)
	// Disable forced promotion, which other tests cover.
	e.set(&settings{CopyRatePerNode: new(uint64(1 << 20)), ForcePromoteAfter: durationpb.New(0)})
	e.topic("orders", 1)
	e.fill("orders", 16<<20)
	from, to := e.way("orders", 0)
	e.begin("orders", 0, to)
	// After a kill, the destination rechecks its unsynced data block by block, and may discard this much.
	const slack = 1 << 20
	var most int64
	var shown, total uint64
	reach := func(bytes int64) {
		t.Helper()
		e.until(fmt.Sprintf("%d bytes are staged", bytes), func() error {
			staged := e.stagedBytes(to)
			if staged < most-slack {
				return harness.Fatal(fmt.Errorf("%d bytes are staged, there were %d", staged, most))
			}
			most = max(most, staged)
			if m, err := e.cluster.API.Moves(e.ctx, false); err == nil && len(m.GetMoves()) == 1 {
				p := m.GetMoves()[0].GetProgress()
				if p.GetTotalBytes() > 0 && p.GetDoneBytes()+slack < shown {
					return harness.Fatal(fmt.Errorf("%d bytes are shown, there were %d", p.GetDoneBytes(), shown))
				}
				shown, total = max(shown, p.GetDoneBytes()), max(total, p.GetTotalBytes())
			}
			return harness.Check(staged >= bytes, "there are %d", staged)
		})
	}
	begun := time.Now()
	reach(3 << 20)
	for i, name := range []string{to, from, e.leader().Name} {
		e.restart(e.cluster.Process(name))
		reach(int64(i+4) << 20)
	}
	e.leader() // waits for the election
	e.set(&settings{CopyRatePerNode: new(uint64(0))})
	e.moved("orders", 0, to)
	ended, err := e.cluster.API.Moves(e.ctx, true)
	e.must(err)
	copied := uint64(0)
	for _, m := range ended.GetHistory() {
		copied += m.GetStats().GetBytes()
	}
	t.Logf("%d bytes were copied for a partition of %d, %s at 1 MB/s",
		copied, total, time.Since(begun).Round(time.Second))
	if copied == 0 || copied > total+3*slack {
		t.Errorf("%d bytes were copied for a partition of %d", copied, total)
	}
	e.traffic("orders")
	e.verdict()
}

// TestNewAgentReceivesItsShare adds an agent under traffic. Only the new agent's share may move.
func TestNewAgentReceivesItsShare(t *testing.T) {
	t.Parallel()
	e := start(t, 1, 2, patient...)
	e.orders(6, 1<<20)
	for _, id := range []string{"agent-1", "agent-2"} {
		if owned := e.members()[id].GetOwned(); owned != 3 {
			t.Fatalf("%s owns %d of 6 partitions before the join", id, owned)
		}
	}
	e.must2(e.cluster.AddAgent(e.ctx, "agent-3"))
	e.does("cluster", "rebalance", "resume")
	e.until("each agent owns two partitions, and two moves have ended", func() error {
		members := e.members()
		for _, m := range members {
			if m.GetOwned() != 2 {
				return fmt.Errorf("the members are %v", members)
			}
		}
		moves, err := e.cluster.API.Moves(e.ctx, true)
		return errors.Join(err, harness.Check(len(moves.GetMoves()) == 0 && len(moves.GetHistory()) == 2, "%v", moves))
	})
	e.flows(100)
	e.verdict()
}

// TestBalanceByBytes switches between balancing by count and by bytes, under load. Of six partitions, two are large. By
// count, each of three nodes has two; by bytes, the empty ones go to the node without a large one.
func TestBalanceByBytes(t *testing.T) {
	t.Parallel()
	e := start(t, 1, 3)
	e.topic("large", 2)
	e.topic("small", 4)
	e.fill("large", 64<<20)
	e.traffic("large")
	e.set(&settings{MoveCooldown: durationpb.New(time.Millisecond)})

	// each waits until the two owners of the large partitions own n partitions each.
	each := func(n uint32) {
		t.Helper()
		e.until(fmt.Sprintf("%d partitions on each node with a large one", n), func() error {
			members, one, other := e.members(), e.assignment("large", 0).GetOwner(), e.assignment("large", 1).GetOwner()
			return harness.Check(one != other && members[one].GetOwned() == n && members[other].GetOwned() == n,
				"they are at %s and %s: %v", one, other, members)
		})
	}
	each(2)

	e.wants(2, "balance_by: \"weight\" is not partitions or bytes", "cluster", "settings", "set", "balance_by=weight")
	e.wants(0, "balance_by: partitions → bytes", "cluster", "settings", "set", "balance_by=bytes")
	e.says("its share is about", "cluster", "plan", "why-not", "large/0")
	e.wants(0, "rebalancing", "cluster", "rebalance", "resume")
	each(1)

	e.wants(0, "balance_by: bytes → partitions", "cluster", "settings", "set", "balance_by=partitions")
	each(2)
	e.verdict()
}
