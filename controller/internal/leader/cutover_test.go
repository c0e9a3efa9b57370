package leader

import (
	"strings"
	"testing"

	"github.com/naradctl/naradctl-plane/internal/cluster"
	"github.com/naradctl/naradctl-plane/internal/feature"
	planev1 "github.com/naradctl/naradctl-plane/proto/naradplane/v1"
)

func TestAManualCutoverNeedsSupportOnBothAgents(t *testing.T) {
	inLab(t, 1, func(l *lab) {
		const manual = planev1.Cutover_CUTOVER_MANUAL
		l.join("a")
		l.topic("t", 1)
		l.join("b")
		c := l.leader()
		start := &planev1.StartMoveRequest{Topic: "t", To: "b", Cutover: manual}
		update := &planev1.UpdateTopicRequest{Name: "t", Cutover: manual}
		for _, old := range []cluster.NodeID{"a", "b"} {
			for _, err := range []*cluster.Error{
				l.refused(cluster.ReasonBlocked)(c.Moves.StartMove(l.ctx, start)),
				l.refused(cluster.ReasonBlocked)(c.Topics.UpdateTopic(l.ctx, update)),
			} {
				if !strings.Contains(err.Message, "node "+string(old)+" runs an older version") {
					t.Errorf("with an older %s: %v", old, err)
				}
			}
			l.agent(old, func(a *agent) { a.report.Level = uint32(feature.NewestAgent) })
			l.beat()
		}
		l.refused(cluster.ReasonInvalid)(c.Moves.StartMove(l.ctx,
			&planev1.StartMoveRequest{Topic: "t", To: "b", Cutover: 7}))
		l.refused(cluster.ReasonNotFound)(c.Moves.CutOverMove(l.ctx, &planev1.CutOverMoveRequest{Topic: "t"}))
		if res, err := c.Moves.StartMove(l.ctx, start); err != nil || !res.GetAssignment().GetCutoverHeld() {
			t.Fatalf("after the upgrades: %v, %v", res, err)
		}

		// A retry gets the same answer, even after the flip.
		request := &planev1.CutOverMoveRequest{Topic: "t", RequestId: "once"}
		for range 2 {
			res, err := c.Moves.CutOverMove(l.ctx, request)
			if as := res.GetMove().GetAssignment(); err != nil || !res.GetReleased() || as.GetTarget() != "b" {
				t.Fatalf("the cutover: %v, %v", res, err)
			}
			l.flipAll()
		}
	})
}
