package controller

import (
	"context"
	"errors"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/naradctl/naradctl-plane/internal/cluster"
	"github.com/naradctl/naradctl-plane/internal/controller/liveness"
	planev1 "github.com/naradctl/naradctl-plane/proto/naradplane/v1"
)

// phone is the network as the leader finds it when it dials.
type phone struct {
	mu      sync.Mutex
	dead    map[string]bool // by address
	expires map[string]time.Time
	calls   int
}

func (p *phone) dial(ctx context.Context, d Daemon) (time.Time, error) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.calls++
	if p.dead[d.Address] {
		return p.expires[d.Address], errors.New("connection refused")
	}
	return p.expires[d.Address], nil
}

func (p *phone) cut(id cluster.NodeID, on bool) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.dead[address(id)] = on
}

// inDialledLab is inLab with leaders that dial.
func inDialledLab(t *testing.T, n int, fn func(l *lab, p *phone)) {
	t.Helper()
	p := &phone{dead: map[string]bool{}, expires: map[string]time.Time{}}
	inLabWith(t, n, func(c *Config) { c.Dial = p.dial }, func(l *lab) { fn(l, p) })
}

func (l *lab) owners() map[cluster.NodeID]int {
	out := map[cluster.NodeID]int{}
	for _, a := range l.state().Assignments {
		out[a.Owner]++
		if a.Moving() {
			out[a.Target]++
		}
	}
	return out
}

// TestNothingGoesWhereNobodyCanDial: a node that reaches the leader, and that the leader does not reach at the address
// that it advertises, gets nothing, by a new topic, for balance or by hand; the status says why, and so does the node.
// When it is reached, it gets its share.
func TestNothingGoesWhereNobodyCanDial(t *testing.T) {
	inDialledLab(t, 1, func(l *lab, p *phone) {
		p.cut("b", true)
		l.join("a", "b")
		l.topic("t", 6) // at once: it waits for the first dial
		if got := l.owners(); got["b"] != 0 {
			t.Errorf("placed on a node that was never reached: %v", got)
		}
		l.pass(time.Minute)
		if got := l.owners(); got["b"] != 0 {
			t.Errorf("moved to a node that was never reached: %v", got)
		}
		says(t, l.status(), degraded, "controller ctl-1 can't reach node b at "+address("b")+": connection refused",
			nextMembers)
		_, err := l.leader().Moves.StartMove(l.ctx, &planev1.StartMoveRequest{Topic: "t", To: "b"})
		if e := l.wants(cluster.ReasonBlocked, err); !strings.Contains(e.Message, "connection refused") {
			t.Errorf("the refusal does not say why: %v", e)
		}
		lease, err := l.leader().Agents.Heartbeat(l.ctx, heartbeat("b", 1))
		if err != nil || !strings.Contains(lease.Unreachable, "connection refused") {
			t.Errorf("the node is not told: %+v, %v", lease, err)
		}
		p.cut("b", false)
		l.pass(time.Minute)
		if got := l.owners(); got["b"] == 0 {
			t.Errorf("nothing moves to a node that is reached at last: %v", got)
		}
		if s := l.status(); strings.Contains(strings.Join(s.Reasons, "\n"), "can't reach") {
			t.Errorf("it is reached, and the status says %v", s.Reasons)
		}
	})
}

// TestOneLostPacketIsNoReason: a healthy node that fails to answer once goes on as before; one that fails again and
// again keeps what it has, gets nothing more, and is named.
func TestOneLostPacketIsNoReason(t *testing.T) {
	inDialledLab(t, 1, func(l *lab, p *phone) {
		l.join("a", "b")
		l.pass(10 * time.Second)
		p.cut("b", true)
		b := liveness.Agent(l.node("b"))
		for l.leader().snapshot(l.state()).Live.Contacts[b].LastError == "" {
			l.pass(liveness.RedialAfter / 2)
		}
		p.cut("b", false)
		l.topic("t", 6)
		if got := l.owners(); got["b"] != 3 {
			t.Errorf("one failure keeps partitions away: %v", got)
		}
		p.cut("b", true)
		l.pass(time.Minute)
		l.topic("u", 6)
		if got := l.owners(); got["b"] != 3 || got["a"] != 9 {
			t.Errorf("owners are %v; b should keep its 3 and get nothing", got)
		}
		says(t, l.status(), degraded, "the 3 partitions that it owns", nextMembers)
	})
}

// TestNewLeaderDialsBeforeItPlaces: what an earlier leader found is not known to the next one.
func TestNewLeaderDialsBeforeItPlaces(t *testing.T) {
	inDialledLab(t, 3, func(l *lab, p *phone) {
		p.cut("b", true)
		l.join("a", "b")
		l.pass(time.Minute)
		l.g.Lead(2)
		l.topic("t", 6)
		if got := l.owners(); got["b"] != 0 {
			t.Errorf("a new leader places on a node that can't be dialled: %v", got)
		}
	})
}

// TestCertificatesAreNamedDaysBefore they expire, and after: of agents and of controllers.
func TestCertificatesAreNamedDaysBefore(t *testing.T) {
	inDialledLab(t, 1, func(l *lab, p *phone) {
		p.expires[address("a")] = time.Now().Add(8 * 24 * time.Hour)
		p.expires[address("b")] = time.Now().Add(3 * 24 * time.Hour)
		l.join("a", "b")
		l.pass(10 * time.Second)
		says(t, l.status(), degraded, "the certificate of node b expires at", "tls issue NAME --renew")
		if s := strings.Join(l.status().Reasons, "\n"); strings.Contains(s, "certificate of node a") {
			t.Errorf("eight days before: %s", s)
		}
		p.mu.Lock()
		p.expires[address("b")] = time.Now().Add(-time.Hour)
		p.mu.Unlock()
		p.cut("b", true)
		l.pass(time.Minute)
		says(t, l.status(), degraded, "the certificate of node b expired at", "tls issue NAME --renew")
	})
}

// TestMostOthersDecide: agents tell whom they do not reach. One complaint is named; a node that most others do not
// reach gets nothing, and the one that reaches nobody does not take the others along.
func TestMostOthersDecide(t *testing.T) {
	inLab(t, 1, func(l *lab) {
		l.join("a", "b", "c", "d")
		complain := func(about string, by ...cluster.NodeID) {
			for _, id := range by {
				l.agent(id, func(a *agent) {
					a.report.LostPeers = append(a.report.LostPeers, &planev1.LostPeer{
						Address: address(cluster.NodeID(about)), Text: "i/o timeout",
					})
				})
			}
			l.beat()
		}
		complain("b", "a")
		complain("c", "a")
		complain("d", "a")
		l.pass(10 * time.Second)
		l.topic("t", 8)
		if got := l.owners(); got["b"] != 2 {
			t.Errorf("one complaint keeps partitions away: %v", got)
		}
		says(t, l.status(), degraded, "1 of 3 other agents do not reach node b", nextMembers)
		complain("b", "c")
		l.pass(10 * time.Second)
		l.topic("u", 6)
		if got := l.owners(); got["b"] != 2 {
			t.Errorf("partitions go to a node that most others do not reach: %v", got)
		}
		_, err := l.leader().Moves.StartMove(l.ctx, &planev1.StartMoveRequest{Topic: "t", To: "b"})
		if e := l.wants(cluster.ReasonBlocked, err); !strings.Contains(e.Message, "most other agents do not reach it") {
			t.Errorf("the refusal does not say why: %v", e)
		}
	})
}
