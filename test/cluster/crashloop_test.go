package cluster_test

import (
	"errors"
	"fmt"
	"strings"
	"testing"
	"time"

	"google.golang.org/protobuf/types/known/durationpb"
)

func TestCrashLoopEndsWithAPlannedRestart(t *testing.T) {
	t.Parallel()
	e := start(t, 1, 2)
	e.set(&settings{RebalanceDelay: durationpb.New(time.Minute)})
	for range 4 {
		e.killAndRestart("agent-2")
	}
	const warning = "the agent of node agent-2 has crashed"
	e.statusDetails(warning)
	e.create("orders", 4)
	if member := e.members()["agent-2"]; member.GetOwned() > 0 {
		t.Errorf("a crashing agent has received partitions: %v", member)
	}
	agent := e.cluster.Process("agent-2")
	e.must(agent.Stop(time.Minute))
	e.must(e.cluster.StartAgain(e.ctx, agent))
	e.until("a planned restart ends the warning", func() error {
		if status := fmt.Sprint(e.status()); strings.Contains(status, warning) {
			return errors.New(status)
		}
		return nil
	})
}
