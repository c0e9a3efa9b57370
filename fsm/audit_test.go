package fsm

import (
	"reflect"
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

func TestAuditRevisionIsTheSameInMemoryAndOnDisk(t *testing.T) {
	for level := Level(4); level <= NewestLevel; level++ {
		s, flip := flippedDatabase(t)
		s.takes(&storagev1.RaiseLevel{Level: uint32(level)})
		before := Get(s.m, Reader.Revision)
		s.takes(&storagev1.ReportAudit{
			Partition: flip.GetPartition(), MoveId: flip.GetMoveId(), NodeId: "a", State: uint32(cluster.AuditPassed),
		})
		watched, err := s.m.Changes(before, 10)
		if err != nil || len(watched) != 1 {
			t.Fatalf("level %d: want one revision, got %+v: %v", level, watched, err)
		}
		if wakes := len(watched[0].Changes) > 0; wakes != (level < 8) {
			t.Errorf("level %d: the revision wakes the agents: %t", level, wakes)
		}
		stored, err := readHistory(s.m.mu.db.DB, before+1, before+1)
		if err != nil || !reflect.DeepEqual(stored, watched) {
			t.Errorf("level %d: the disk has %+v, and the memory %+v: %v", level, stored, watched, err)
		}
	}
}
