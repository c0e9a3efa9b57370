package cli

import (
	"strings"
	"testing"

	planev1 "github.com/naradctl/naradctl-plane/proto/naradplane/v1"
)

func TestStatusShowsGroupsUnlessItIsWide(t *testing.T) {
	m := &planev1.GetClusterStatusResponse{
		Verdict:  planev1.ClusterVerdict_CLUSTER_VERDICT_DEGRADED,
		Findings: []*planev1.StatusFinding{{Text: "node a is dead", NextCommand: "replace it"}},
		Groups: []*planev1.StatusGroup{
			{Summary: "db is down", Also: []string{"x\ny"}, NextStep: "start a", NextCommand: "ssh a", Runbook: "a.md"},
			{Summary: "only words", NextStep: "wait"},
			{Summary: "only a command", NextCommand: "ssh b"},
		},
	}
	for wide, want := range map[bool]string{
		false: `DEGRADED
  db is down
    also: x\ny
    next: start a:
          ssh a
    help: a.md
  only words
    next: wait
  only a command
    next: ssh b
`,
		true: "DEGRADED\n  node a is dead\n    next: replace it\n",
	} {
		var out strings.Builder
		if statusTable(&out, m, wide); !strings.HasPrefix(out.String(), want+"\n") {
			t.Errorf("wide is %t: got\n%s", wide, &out)
		}
	}
}
