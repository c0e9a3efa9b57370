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

func TestAuditWakesNoAgent(t *testing.T) {
	s, flip := flippedDatabase(t)
	s.takes(&storagev1.RaiseLevel{Level: 4})
	before := Get(s.m, Reader.Revision)
	s.takes(&storagev1.ReportAudit{
		Partition: flip.GetPartition(), MoveId: flip.GetMoveId(), NodeId: "a", State: uint32(cluster.AuditPassed),
	})
	if watched, err := s.m.Changes(before, 10); err != nil || len(watched) != 1 || len(watched[0].Changes) != 0 {
		t.Errorf("want one revision without changes, got %+v: %v", watched, err)
	}
	stored, err := readHistory(s.m.mu.db.DB, before+1, before+1)
	if err != nil || len(stored) != 1 || len(stored[0].Changes) != 1 {
		t.Errorf("want the settings in the stored revision, got %+v: %v", stored, err)
	}
}
