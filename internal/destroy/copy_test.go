package destroy_test

import (
	"context"
	"errors"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/naradctl/naradctl-plane/internal/cluster"
	"github.com/naradctl/naradctl-plane/internal/copies"
	"github.com/naradctl/naradctl-plane/internal/destroy"
	"github.com/naradctl/naradctl-plane/nodeagent/partitionlog"
	"github.com/naradctl/naradctl-plane/transfer/store"
)

// withoutTopics are controllers that know no topic.
type withoutTopics struct{}

func (withoutTopics) ReadMove(context.Context, cluster.PartitionID, cluster.MoveID) (copies.MoveView, error) {
	return copies.MoveView{}, nil
}

func TestI9ACopyNeedsEvidenceThatCoversIt(t *testing.T) {
	p := cluster.PartitionID{Topic: 1}
	judge := func(view copies.View, fate cluster.TopicFate) copies.Verdict {
		no := copies.Known(false)
		view.Service, view.Busy = no, no
		f := view.WithAbsence(cluster.Absence{Fate: fate}, false).
			Of("me", store.Copy{Partition: p, Place: store.Quarantined, Identity: 1})
		f.Arrival, f.Departure = copies.NoArrival(), copies.NoDeparture()
		return copies.Judge(f)
	}
	_, reading, err := copies.Read(t.Context(), withoutTopics{}, p, 0)
	if err != nil {
		t.Fatal(err)
	}
	read := copies.View{}.With(reading)
	for why, deletes := range map[copies.Permit]bool{
		{}: false,
		copies.Verdict{Step: copies.Delete}.Deletion():       false,
		judge(copies.View{}, cluster.FateDeleted).Deletion(): false,
		judge(read, cluster.FateUnrecorded).Deletion():       false,
		judge(read, cluster.FateUnrecorded).Discard():        true,
		judge(read, cluster.FateDeleted).Deletion():          true,
	} {
		s, err := partitionlog.Open(partitionlog.Options{Dir: "/data", FS: vfs.NewMem(), RetentionInterval: -1})
		if err == nil {
			err = errors.Join(s.Create(p, 1), s.Quarantine(p, 1))
		}
		if err != nil {
			t.Fatal(err)
		}
		err = destroy.Copy(s, why)
		left, listErr := s.Copies()
		if (len(left) == 0) != deletes || errors.Is(err, destroy.ErrNoEvidence) == deletes {
			t.Errorf("%q left %d copies: %v", why, len(left), err)
		}
		if err := errors.Join(listErr, s.Shutdown()); err != nil {
			t.Fatal(err)
		}
	}
}
