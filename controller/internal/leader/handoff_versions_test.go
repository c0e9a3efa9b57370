package leader

import (
	"strings"
	"testing"
	"time"

	"github.com/naradctl/naradctl-plane/internal/cluster"
	planev1 "github.com/naradctl/naradctl-plane/proto/naradplane/v1"
)

func (l *lab) askForGrant(a cluster.Assignment) error {
	hash := cluster.Nonce{1}.Hash()
	_, err := l.leader().Handoffs.GrantHandoff(l.ctx, &planev1.GrantHandoffRequest{
		TopicId: uint64(a.Partition.Topic), Index: a.Partition.Index, MoveId: uint64(a.MoveID),
		NodeId: string(a.Owner), Incarnation: 1, NonceHash: hash[:],
	})
	return err
}

// hasVersion is like has, for a store whose warm moves depend only on the part of fits before the comma.
func (l *lab) hasVersion(id cluster.NodeID, fits string) {
	warm, _, _ := strings.Cut(fits, ",")
	l.agent(id, func(a *agent) { a.report.Stores = []*planev1.NodeStore{{Name: "redis", Fits: fits, WarmFits: warm}} })
	l.beat()
}

// serviceOnA creates db/0 on node a, and gives the other nodes the same version of its store.
func (l *lab) serviceOnA(others ...cluster.NodeID) {
	l.join("a")
	l.hasVersion("a", "7, libc 1")
	l.accepted(l.leader().Topics.CreateTopic(l.ctx,
		&planev1.CreateTopicRequest{Name: "db", Partitions: 1, Store: "redis"}))
	l.open(l.state().Assignments[0], 0)
	l.join(others...)
	for _, id := range others {
		l.hasVersion(id, "7, libc 1")
	}
	l.pass(10 * time.Second)
}

func TestGrantRepeatsTheAdmissionCheck(t *testing.T) {
	for name, c := range map[string]struct {
		node          cluster.NodeID
		fits          string
		drained, warm bool
		refusal       string
	}{
		"destination rolled back": {node: "b", fits: "6, libc 1", warm: true, refusal: "b, which has 6"},
		"source upgraded":         {node: "a", fits: "8, libc 1", refusal: "a, which has 8"},
		"warm move":               {node: "b", fits: "7, libc 2", warm: true},
		"file move":               {node: "b", fits: "7, libc 2", refusal: "libc 2"},
		"warm move of a drain":    {node: "b", fits: "7, libc 2", drained: true, warm: true, refusal: "libc 2"},
	} {
		t.Run(name, func(t *testing.T) {
			inLab(t, 1, func(l *lab) {
				l.serviceOnA("b")
				if c.drained {
					l.accepted(l.drain("a"))
				} else {
					l.accepted(l.leader().Moves.StartMove(l.ctx, &planev1.StartMoveRequest{Topic: "db", To: "b"}))
				}
				l.pass(time.Second)
				a, progress := l.moving()[0], copying(1, 100)
				progress.Partition, progress.MoveID, progress.Warm = a.Partition, a.MoveID, c.warm
				l.report("b", progress)
				l.hasVersion(c.node, c.fits)
				if c.refusal != "" {
					refusal := l.wants(cluster.ReasonBlocked, l.askForGrant(a))
					wantWords(t, "the refusal", refusal.Message, []string{c.refusal})
					l.wantRemedy(c.refusal, "naradctl-plane cluster move cancel db/0")
					l.hasVersion(c.node, "7, libc 1")
				}
				must(t, l.askForGrant(a))
				l.hasVersion("b", "5, libc 1")
				must(t, l.askForGrant(a)) // the retry of a committed grant
			})
		})
	}
}

func TestGrantWaitsForTheDestinationsVersion(t *testing.T) {
	inLab(t, 1, func(l *lab) {
		l.serviceOnA("b")
		l.accepted(l.leader().Moves.StartMove(l.ctx, &planev1.StartMoveRequest{Topic: "db", To: "b"}))
		l.agent("b", func(a *agent) { a.report.Stores = nil })
		l.beat()
		l.wants(cluster.ReasonBlocked, l.askForGrant(l.moving()[0]))
	})
}
