package cluster_test

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/naradctl/naradctl-plane/internal/faults"
	planev1 "github.com/naradctl/naradctl-plane/proto/naradplane/v1"
	"github.com/naradctl/naradctl-plane/test/rig/fabric"
	"github.com/naradctl/naradctl-plane/test/rig/harness"
)

// withFaultyLinks routes the daemons' traffic through a network with injectable link faults. host maps a daemon to its
// host.
func withFaultyLinks(t *testing.T, o *harness.Options, host func(daemon string) string) *fabric.Proxies {
	net := fabric.NewProxies(1)
	t.Cleanup(func() { _ = net.Close() })
	o.Place = func(name string) (harness.Placement, error) {
		at, err := net.Add(host(name))
		return harness.Placement{Listen: at.Listen, Advertise: at.Advertise, Start: at.Start}, err
	}
	return net
}

// split is a cluster in which the source of a move is cut off from the controllers, but not from clients or the
// destination.
type split struct {
	*env
	net   *fabric.Proxies
	topic *planev1.Topic
	index uint32
	move  uint64
}

// startSplit starts a move from agent-2 to agent-1, and then cuts the links between agent-2 and the controllers. The
// copy continues, but no handoff can be granted. Its tests run alone: they need exactly one node to be
// declared dead, and time out on a loaded machine.
func startSplit(t *testing.T, controllerArgs ...string) *split {
	t.Helper()
	s := &split{}
	s.env = startWith(t, 3, 2, func(o *harness.Options) {
		o.ControllerArgs = slices.Concat(o.ControllerArgs, controllerArgs)
		s.net = withFaultyLinks(t, o, func(daemon string) string { return daemon })
	})
	s.topic = s.env.topic("orders", 2)
	s.fill("orders", 1<<20)
	s.traffic("orders")
	if s.assignment("orders", 0).GetOwner() != "agent-2" {
		s.index = 1
	}
	record := s.arm("agent-1", faults.MoveBegun, "block", s.topic.GetTopicId())
	s.move = s.begin("orders", s.index, "agent-1")
	s.struck(record)
	for _, p := range s.cluster.Controllers {
		s.net.Set("agent-2", p.Name, fabric.Rule{Cut: true})
		s.net.Set(p.Name, "agent-2", fabric.Rule{Cut: true})
	}
	return s
}

// promoted waits until agent-1 has promoted its copy.
func (s *split) promoted() {
	s.Helper()
	s.nodeIs("agent-2", planev1.NodeStatus_NODE_STATUS_DEAD)
	s.moved("orders", s.index, "agent-1")
	got, err := s.cluster.API.Assignment(s.ctx, s.topic.GetTopicId(), s.index, s.move)
	s.must(err)
	if got.GetOutcome().GetKind() != planev1.OutcomeKind_OUTCOME_KIND_FORCED {
		s.Fatalf("the move ended as %v, want a forced promotion", got.GetOutcome())
	}
}

// salvaged waits until agent-2 is back, has nothing in quarantine, and the outcome is no longer needed.
func (s *split) salvaged() {
	s.Helper()
	s.until("agent-2 is back and has salvaged", func() error {
		m := s.members()["agent-2"]
		if m.GetNode().GetStatus() != planev1.NodeStatus_NODE_STATUS_ALIVE || m.GetQuarantined() != 0 {
			return fmt.Errorf("it is %v", m)
		}
		got, err := s.cluster.API.Assignment(s.ctx, s.topic.GetTopicId(), s.index, s.move)
		return errors.Join(err, harness.Check(got.GetOutcome() == nil, "the outcome is not reclaimed: %v",
			got.GetOutcome()))
	})
}

// TestKillsAroundAPromotion cuts the source off from the controllers, but not from clients. It stops acknowledging
// when its lease expires and is declared dead. The destination promotes its copy, and loses the reply or is killed on
// receiving it. When the link heals, the source salvages the records that the destination lacks, and is killed at each
// step: after quarantining, after reproducing the records, before deleting and before reporting.
func TestKillsAroundAPromotion(t *testing.T) {
	for _, action := range []string{"error", "kill"} {
		t.Run("the reply: "+action, func(t *testing.T) {
			s := startSplit(t)
			topic := s.topic.GetTopicId()
			s.must(harness.DisarmFaults(s.ctx, s.cluster.Process("agent-1")))
			reply := s.arm("agent-1", faults.MoveForceReply, action, topic)
			if action == "kill" {
				s.diesAt("agent-1", reply)
			} else {
				s.struck(reply)
			}
			s.promoted()
			record := s.arm("agent-2", faults.SalvageQuarantine, "kill", topic)
			s.net.Heal()
			for _, next := range []string{faults.SalvageProduced, faults.ReclaimConfirmed, faults.ReclaimDeleted, ""} {
				after := s.armNext("agent-2", next, topic)
				s.diesAt("agent-2", record)
				record = after
			}
			s.salvaged()
			s.verdict()
		})
	}
}

// TestI10SuspendedSourceAppendsNothing suspends the source's host with a valid lease, and resumes it after it was
// declared dead. Its monotonic clock has not advanced and no controller is reachable, yet it must refuse clients'
// writes.
func TestI10SuspendedSourceAppendsNothing(t *testing.T) {
	s := startSplit(t, patient...)
	source := s.cluster.Process("agent-2")
	resume, err := source.Suspend()
	s.must(err)
	s.nodeIs("agent-2", planev1.NodeStatus_NODE_STATUS_DEAD)
	stored := func() (bytes int64) {
		files, err := filepath.Glob(filepath.Join(source.Partition(s.topic.GetTopicId(), s.index), "*.log"))
		s.must(err)
		for _, f := range files {
			info, err := os.Stat(f)
			s.must(err)
			bytes += info.Size()
		}
		return bytes
	}
	before := stored()
	direct := s.cluster.NewLoad(s.ledger, []string{source.Address})
	for range 4 {
		direct.Produce(s.ctx, harness.Producer{
			Topic: "orders", Batch: 5, Size: 1000, Pause: time.Millisecond, Keys: 64,
		})
	}
	s.must(resume())
	awake, cancel := context.WithTimeout(s.ctx, time.Second)
	defer cancel()
	if harness.Poll(awake, "it grows", func() error {
		// An append that was in progress at the suspension may still complete.
		now := stored()
		return harness.Check(before == 0 || now >= before+4096, "it has %d bytes", now)
	}) == nil {
		t.Errorf("the source's copy had %d bytes, and has %d now that it woke up without a lease", before, stored())
	}
	direct.StopProducers()
	s.net.Heal()
	s.must(harness.DisarmFaults(s.ctx, s.cluster.Process("agent-1")))
	s.moved("orders", s.index, "agent-1")
	s.verdict()
}

// TestCopiesSaturateTheLink saturates the links of three hosts, each with a controller and an agent, with bulk
// copies. Raft messages and heartbeats must get through: the leader, on the source's host, stays, and no node is
// declared dead. It runs alone, because a starved CPU could cause an election too.
func TestCopiesSaturateTheLink(t *testing.T) {
	const link = 2 << 20 // bytes per second
	var net *fabric.Proxies
	e := startWith(t, 3, 3, func(o *harness.Options) {
		o.ControllerArgs = append(o.ControllerArgs, patient...)
		net = withFaultyLinks(t, o, func(daemon string) string {
			return "host-" + daemon[strings.LastIndex(daemon, "-")+1:]
		})
	})
	e.topic("orders", 3)
	e.fillWith("orders", 48<<20, true)
	source, to := e.way("orders", 0)
	leader := "ctl-" + strings.TrimPrefix(source, "agent-")
	e.must2(harness.Call(e.ctx, e.cluster.API, harness.Clients.TransferLeadership,
		&planev1.TransferLeadershipRequest{To: leader}))
	e.until(leader+" leads", func() error {
		now := e.status().GetLeader()
		return harness.Check(now == leader, "%s does", now)
	})
	terms, incarnations := e.terms(), e.incarnations()
	for i := range 3 {
		net.Rate(fmt.Sprintf("host-%d", i+1), link)
	}
	began := time.Now()
	e.begin("orders", 0, to)
	e.traffic("orders")
	e.moved("orders", 0, to)
	took := time.Since(began)
	t.Logf("copied in %s over a link of 2 MiB/s", took.Round(time.Millisecond))
	if took < 4*time.Second {
		t.Errorf("the move took %s: the link was not full", took)
	}
	if got := e.terms(); got != terms {
		t.Errorf("the leader changed: %s, before %s", got, terms)
	}
	if got := e.incarnations(); got != incarnations {
		t.Errorf("a node was declared dead: incarnations %s, before %s", got, incarnations)
	}
	net.Heal()
	e.verdict()
}

// TestCopiesOverASlowLinkAreCompressed counts the bytes on the wire, and kills the source in the middle of the copy.
// It runs alone, because the source compresses less when the CPU, not the link, is the bottleneck.
func TestCopiesOverASlowLinkAreCompressed(t *testing.T) {
	const size = 48 << 20
	var net *fabric.Proxies
	e := startWith(t, 1, 2, func(o *harness.Options) {
		o.ControllerArgs = append(o.ControllerArgs, patient...)
		net = withFaultyLinks(t, o, func(daemon string) string { return daemon })
	})
	e.topic("orders", 1)
	e.fill("orders", size)
	e.until("the records are appended", func() error { return e.cluster.API.QueuesEmpty(e.ctx) })
	source, to := e.way("orders", 0)
	before := net.Sent(source)
	net.Rate(source, 1<<20)
	move := e.begin("orders", 0, to)
	e.until("the copy has begun", func() error {
		return harness.Check(net.Sent(source) > before+512<<10, "the source has sent too little")
	})
	e.killAndRestart(source)
	e.moved("orders", 0, to)
	if sent := net.Sent(source) - before; sent > size/2 {
		t.Errorf("the source sent %d bytes for a partition of %d", sent, size)
	}
	net.Heal()
	e.auditIs(move, planev1.AuditState_AUDIT_STATE_PASSED)
	e.traffic("orders")
	e.verdict()
}

// terms describes each controller's term and leader.
func (e *env) terms() string {
	e.Helper()
	var out []string
	for _, p := range e.cluster.Controllers {
		s, err := e.cluster.ClientsOf(p.Address).GetControllerState(e.ctx, &planev1.GetControllerStateRequest{})
		e.must(err)
		out = append(out, fmt.Sprintf("%s: %s leads in term %d", p.Name, s.GetLeader(), s.GetTerm()))
	}
	return strings.Join(out, ", ")
}

func (e *env) incarnations() string {
	e.Helper()
	members := e.members()
	var out []string
	for _, p := range e.cluster.Agents {
		out = append(out, fmt.Sprintf("%s: %d", p.Name, members[p.Name].GetNode().GetIncarnation()))
	}
	return strings.Join(out, ", ")
}
