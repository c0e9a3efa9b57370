package leader

import (
	"testing"

	"github.com/naradctl/naradctl-plane/controller/internal/report"
	"github.com/naradctl/naradctl-plane/fsm"
	"github.com/naradctl/naradctl-plane/internal/cluster"
	planev1 "github.com/naradctl/naradctl-plane/proto/naradplane/v1"
)

func TestAMoveThatHasNotBegunLeavesNoSpareCopy(t *testing.T) {
	inLab(t, 1, func(l *lab) {
		l.join("a", "b")
		l.has("a", "7")
		c := l.leader()
		_, err := c.Topics.CreateTopic(l.ctx, &planev1.CreateTopicRequest{Name: "db", Store: "redis", Partitions: 1})
		must(t, err)
		l.has("b", "7")
		l.open(l.state().Assignments[0], 0)
		_, err = c.Moves.StartMove(l.ctx, &planev1.StartMoveRequest{Topic: "db", To: "b"})
		must(t, err)
		a := l.moving()[0]
		for total, want := range []int{0, 1} {
			l.report("b", cluster.MoveProgress{
				Partition: a.Partition, MoveID: a.MoveID, Phase: cluster.PhaseBlocked, Total: cluster.Bytes(total),
			})
			l.beat()
			now := c.snapshot(l.state())
			got := fsm.Get(c.machine, func(r fsm.Reader) []report.SpareCopy { return spareCopies(r, now) })
			if len(got) != want {
				t.Errorf("with %d bytes to copy, the spare copies are %v", total, got)
			}
		}
	})
}
