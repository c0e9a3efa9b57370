package leader

import (
	"context"
	"slices"
	"testing"
	"time"

	nodev1 "github.com/naradctl/naradctl-plane/proto/naradnode/v1"
	"github.com/naradctl/naradctl-plane/proto/naradnode/v1/nodev1connect"
	planev1 "github.com/naradctl/naradctl-plane/proto/naradplane/v1"
)

// interruptedAgent calls a function before it answers a destination's preflight check.
type interruptedAgent struct {
	refusingAgent
	interrupt func()
}

func (a interruptedAgent) CheckDestination(
	ctx context.Context, req *nodev1.CheckDestinationRequest,
) (*nodev1.CheckDestinationResponse, error) {
	a.interrupt()
	return a.refusingAgent.CheckDestination(ctx, req)
}

func TestDrainsDryRunSurvivesTheDeletionOfItsTopic(t *testing.T) {
	agents := map[string]nodev1connect.DryRunServiceClient{address("a"): refusingAgent{}}
	dryRun := func(at string) nodev1connect.DryRunServiceClient { return agents[at] }
	inLabWith(t, 1, func(c *Config) { c.DryRun = dryRun }, func(l *lab) {
		l.join("a", "b", "c", "d")
		l.has("a", "7")
		l.g.OK(l.leader().Topics.CreateTopic(l.ctx,
			&planev1.CreateTopicRequest{Name: "t", Partitions: 1, Store: "redis"}))
		l.has("b", "7")
		l.has("c", "7")
		l.has("d", "7")
		l.pass(time.Minute)
		// The search for another destination has read the state when it asks c, so it still tries d afterwards.
		agents[address("b")] = refusingAgent{refuses: true}
		agents[address("c")] = interruptedAgent{refusingAgent{refuses: true}, func() {
			if _, err := l.leader().Topics.DeleteTopic(l.ctx, &planev1.DeleteTopicRequest{Name: "t"}); err != nil {
				t.Error(err)
			}
		}}

		plan, err := l.leader().Nodes.Decommission(l.ctx, &planev1.DecommissionRequest{Id: "a", DryRun: true})
		if err != nil || len(plan.GetMoves()) != 1 || plan.GetMoves()[0].GetTo() != "d" ||
			!slices.Contains(plan.GetMoves()[0].GetForecast().GetNotes(), "b cannot take it: the port is in use") {
			t.Fatalf("the dry run: %v, %v", plan, err)
		}
	})
}
