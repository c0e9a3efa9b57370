package leader

import (
	"strings"
	"testing"
	"time"

	"github.com/naradctl/naradctl-plane/internal/cluster"
	"github.com/naradctl/naradctl-plane/internal/rpc/wire"
	planev1 "github.com/naradctl/naradctl-plane/proto/naradplane/v1"
)

// A controller keeps a node's high watermarks while another controller leads.
func TestWatermarksSurviveElections(t *testing.T) {
	inLab(t, 3, func(l *lab) {
		l.g.Lead(1)
		l.join("a")
		p := cluster.PartitionID{Topic: l.topic("t", 1).ID}
		l.agent("a", func(a *agent) {
			a.report.Sizes = []*planev1.PartitionSize{{Partition: wire.PartitionToProto(p), Bytes: 1, Hwm: 42}}
		})
		l.pass(4 * time.Second)
		l.agent("a", func(a *agent) { a.silent = true })
		for _, id := range []int{2, 1} {
			l.g.Lead(id)
			l.pass(time.Second)
		}
		if r := l.leader().live.Watermarks("a"); len(r) != 1 || r[0].Offset != 42 {
			t.Errorf("it knows %v", r)
		}
	})
}

// After a node reports a revision that is ahead of the state, the controller refuses all changes and the status gives
// the reason.
func TestRolledBackStateRefusesChanges(t *testing.T) {
	inLab(t, 1, func(l *lab) {
		l.join("a", "b")
		l.topic("t", 1)
		now := l.status().Revision
		beat := func(seen uint64) error {
			b := heartbeat("a", 1)
			b.SeenRevision = seen
			_, err := l.leader().Agents.Heartbeat(l.ctx, b)
			return err
		}
		must(t, beat(now))
		l.wants(cluster.ReasonBlocked, beat(now+1))
		l.refused(cluster.ReasonBlocked)(l.leader().Topics.CreateTopic(l.ctx,
			&planev1.CreateTopicRequest{Name: "new", Partitions: 1}))
		l.pass(time.Minute)
		s := l.status()
		// The agents look silent, because their heartbeats are refused. Restarting them would not help.
		if s.Revision != now || s.Verdict != degraded || len(s.Findings) != 1 ||
			!strings.Contains(s.Findings[0].Text, "node a has seen revision") {
			t.Errorf("at revision %d, was %d: %+v", s.Revision, now, s.Findings)
		}
	})
}
