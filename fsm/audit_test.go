package fsm

import (
	"testing"

	"github.com/naradctl/naradctl-plane/internal/cluster"
	storagev1 "github.com/naradctl/naradctl-plane/proto/naradplane/storage/v1"
)

func TestOnlyTheSourceRecordsAnAudit(t *testing.T) {
	s, flip := flippedDatabase(t)
	s.takes(&storagev1.RaiseLevel{Level: 4})
	want := cluster.Audit{State: cluster.AuditFailed, Detail: "dump.rdb: differs"}
	report := &storagev1.ReportAudit{
		Partition: flip.GetPartition(), MoveId: flip.GetMoveId(), NodeId: "b",
		State: uint32(want.State), Detail: want.Detail,
	}
	s.rejects(report)
	report.NodeId = "a"
	for _, changed := range []bool{true, false} {
		if r := do(t, s.m, Command(report)); r.Err != nil || r.Changed != changed {
			t.Errorf("changed %t, want %t: %v", r.Changed, changed, r.Err)
		}
	}
	if history := Get(s.m, Reader.MoveHistory); history[0].Audit != want {
		t.Errorf("the history has %+v", history)
	}
}

func TestAuditWakesNoAgentFromLevel7(t *testing.T) {
	for level, want := range map[uint32]int{6: 1, 7: 0} {
		s, flip := flippedDatabase(t)
		s.takes(&storagev1.RaiseLevel{Level: level})
		before := Get(s.m, Reader.Revision)
		s.takes(&storagev1.ReportAudit{
			Partition: flip.GetPartition(), MoveId: flip.GetMoveId(), NodeId: "a", State: uint32(cluster.AuditPassed),
		})
		stored, err := readHistory(s.m.mu.db.DB, before+1, Get(s.m, Reader.Revision))
		if err != nil || len(stored) != 1 || len(stored[0].Changes) != want {
			t.Errorf("level %d: want one revision with %d changes, got %+v: %v", level, want, stored, err)
		}
	}
}
