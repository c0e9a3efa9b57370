package leader

import (
	"context"
	"errors"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/naradctl/naradctl-plane/controller/internal/liveness"
	"github.com/naradctl/naradctl-plane/internal/cluster"
	planev1 "github.com/naradctl/naradctl-plane/proto/naradplane/v1"
)

// fakeNetwork answers the leader's dials.
type fakeNetwork struct {
	mu      sync.Mutex
	dead    map[string]bool // by address
	expires map[string]time.Time
	issuers map[string]cluster.Issuer
	calls   int
}

func (p *fakeNetwork) dial(ctx context.Context, d Daemon) (cluster.Expiry, error) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.calls++
	expiry := cluster.Expiry{Certificate: p.expires[d.Address], Issuer: p.issuers[d.Address]}
	if p.dead[d.Address] {
		return expiry, errors.New("connection refused")
	}
	return expiry, nil
}

func (p *fakeNetwork) cut(id cluster.NodeID, on bool) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.dead[address(id)] = on
}

// inDialledLab is inLab with Config.Dial set.
func inDialledLab(t *testing.T, n int, fn func(l *lab, p *fakeNetwork)) {
	t.Helper()
	p := &fakeNetwork{dead: map[string]bool{}, expires: map[string]time.Time{}}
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

// A node that the leader cannot dial at its advertised address receives no partitions from placement, rebalancing or
// manual moves. The status and the heartbeat response give the reason. Once reachable, the node gets its share.
func TestUnreachableNodeReceivesNoPartitions(t *testing.T) {
	inDialledLab(t, 1, func(l *lab, p *fakeNetwork) {
		p.cut("b", true)
		l.join("a", "b")
		l.topic("t", 6) // placement waits for the first dial
		if got := l.owners(); got["b"] != 0 {
			t.Errorf("placed on a node that was never reached: %v", got)
		}
		l.pass(time.Minute)
		if got := l.owners(); got["b"] != 0 {
			t.Errorf("moved to a node that was never reached: %v", got)
		}
		wantStatus(t, l.status(), degraded,
			"controller ctl-1 can't reach node b at "+address("b")+": connection refused", "")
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

// One failed dial changes nothing. After repeated failures the node keeps its partitions, receives no more, and appears
// in the status.
func TestSingleFailedDialIsTolerated(t *testing.T) {
	inDialledLab(t, 1, func(l *lab, p *fakeNetwork) {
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
		wantStatus(t, l.status(), degraded, "the 3 partitions that it owns", "")
	})
}

// Dial results do not survive an election, so a new leader must dial before it places partitions.
func TestNewLeaderDialsBeforeItPlaces(t *testing.T) {
	inDialledLab(t, 3, func(l *lab, p *fakeNetwork) {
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

// The status reports certificates that are about to expire or have expired.
func TestExpiringCertificatesAreReported(t *testing.T) {
	inDialledLab(t, 1, func(l *lab, p *fakeNetwork) {
		p.expires[address("a")] = time.Now().Add(15 * 24 * time.Hour)
		p.expires[address("b")] = time.Now().Add(3 * 24 * time.Hour)
		l.join("a", "b")
		l.pass(10 * time.Second)
		wantStatus(t, l.status(), degraded, "the certificate of node b expires at", "tls issue NAME --renew")
		if s := strings.Join(l.status().Reasons, "\n"); strings.Contains(s, "certificate of node a") {
			t.Errorf("15 days before: %s", s)
		}
		p.mu.Lock()
		p.expires[address("b")] = time.Now().Add(-time.Hour)
		p.mu.Unlock()
		p.cut("b", true)
		l.pass(time.Minute)
		wantStatus(t, l.status(), degraded, "the certificate of node b expired at", "tls issue NAME --renew")
	})
}

// An expiring CA is reported once and by name. A certificate is reported only if renewing it would help.
func TestExpiringCAIsNamed(t *testing.T) {
	inDialledLab(t, 1, func(l *lab, p *fakeNetwork) {
		end := time.Now().Add(3 * 24 * time.Hour)
		root := cluster.Issuer{Name: "root", Expires: end}
		p.mu.Lock()
		p.expires = map[string]time.Time{address("a"): end, address("b"): end.Add(-time.Hour), address("c"): end}
		p.issuers = map[string]cluster.Issuer{
			address("a"): root, address("b"): root, address("c"): {Name: "team", Expires: end, Intermediate: true},
		}
		p.mu.Unlock()
		l.join("a", "b", "c")
		l.pass(10 * time.Second)
		wantStatus(t, l.status(), degraded, `the CA "root" expires at`, "tls init --renew")
		reasons := l.status().Reasons
		want := []string{"certificates of node a, node b:", `the intermediate CA "team"`, "the certificate of node b"}
		for i := range want {
			if len(reasons) != len(want) || !strings.Contains(reasons[i], want[i]) {
				t.Fatalf("got %q, want %q", reasons, want)
			}
		}
	})
}

// Agents report the peers that they cannot reach. A single report appears in the status. A node that most peers cannot
// reach receives no partitions, but one agent that reaches no peer does not disqualify them all.
func TestNodeIsIsolatedOnlyByAMajorityOfPeers(t *testing.T) {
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
		wantStatus(t, l.status(), degraded, "node a cannot reach b, c, d", "")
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
