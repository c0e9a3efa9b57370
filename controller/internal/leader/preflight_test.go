package leader

import (
	"strings"
	"testing"

	"connectrpc.com/connect/v2"

	"github.com/naradctl/naradctl-plane/internal/health"
	planev1 "github.com/naradctl/naradctl-plane/proto/naradplane/v1"
)

func TestDryRunOfAHungServiceIsBlocked(t *testing.T) {
	inLab(t, 1, func(l *lab) {
		l.join("a")
		id := uint64(l.topic("t", 2).ID)
		healthy, hung := &planev1.Partition{TopicId: id}, &planev1.Partition{TopicId: id, Index: 1}
		l.reportHealth("a", 2, &planev1.HealthProblem{Partition: hung, Cause: string(health.ServiceDown)})
		timeout := connect.NewError(connect.CodeDeadlineExceeded, "no answer")
		f := l.leader().Moves.preflight.failedSourceForecast(&planev1.PlannedMove{Partition: hung, From: "a"}, timeout)
		if len(f.Blockers) != 1 || !strings.Contains(f.Blockers[0], "a reports service_down") {
			t.Errorf("a hung service: %v", f)
		}
		f = l.leader().Moves.preflight.failedSourceForecast(&planev1.PlannedMove{Partition: healthy, From: "a"},
			timeout)
		if len(f.Blockers) != 0 || !strings.Contains(f.Unchecked, "--timeout") {
			t.Errorf("a slow check: %v", f)
		}
	})
}
