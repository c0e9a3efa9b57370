package main

import (
	"strings"
	"testing"
	"time"

	planev1 "github.com/naradctl/naradctl-plane/proto/naradplane/v1"
)

func TestStatusInvariant(t *testing.T) {
	degraded := func(cause, node, partition, text string) *planev1.StatusFinding {
		return &planev1.StatusFinding{
			Verdict: planev1.ClusterVerdict_CLUSTER_VERDICT_DEGRADED, Cause: cause, Node: node,
			Partition: partition, Text: text,
		}
	}
	dead := degraded("owner_dead", "agent-1", "", "node agent-1 is dead")
	damaged := degraded("damaged", "agent-1", "orders/1", "partition orders/1 is damaged")
	rolledBack := degraded("audit_failed", "agent-2", "orders/1", "the owner's log was rolled back or recreated")
	differs := degraded("audit_failed", "agent-2", "orders/1", "record 7 differs")
	probation := degraded("", "agent-1", "", "agent-1 has crashed 5 times in a row: until it has run for 16s")
	const hidden, stale = "status names neither", "status still says"
	for name, tc := range map[string]struct {
		works   bool
		finding *planev1.StatusFinding
		faulty  []string
		want    string
	}{
		"healthy":               {works: true},
		"down behind OK":        {want: hidden},
		"node named":            {finding: dead},
		"partition named":       {finding: damaged},
		"other partition named": {finding: degraded("", "", "", "orders/11: its owner agent-1 says no"), want: hidden},
		"other node named":      {finding: degraded("", "", "", "node agent-11 is dead"), want: hidden},
		"only a notice":         {finding: degraded("", "", "", "node agent-1 runs on an older copy"), want: hidden},
		"node recovered":        {works: true, finding: dead, faulty: []string{"agent-2"}, want: stale},
		"partition recovered":   {works: true, finding: damaged, want: stale},
		"fault still active":    {works: true, finding: dead, faulty: []string{"agent-1"}},
		"kept after a rollback": {works: true, finding: rolledBack},
		"after a crash loop":    {works: true, finding: probation},
		"another failed audit":  {works: true, finding: differs, want: stale},
	} {
		t.Run(name, func(t *testing.T) {
			var v statusInvariant
			for second := range int64(30) {
				s := sample{
					at: time.Unix(1000+second, 0), owners: map[string]string{"orders/1": "agent-1"}, faulty: tc.faulty,
					status: &planev1.GetClusterStatusResponse{Findings: []*planev1.StatusFinding{tc.finding}},
				}
				if tc.works {
					s.lastOK = map[string]time.Time{"orders/1": s.at}
				}
				got := strings.Join(v.observe(s), "\n")
				if due := tc.want != "" && second == 15; due != (got != "") || due && !strings.Contains(got, tc.want) {
					t.Errorf("after %d s: got %q, want %q at 15 s only", second, got, tc.want)
				}
			}
		})
	}
}
