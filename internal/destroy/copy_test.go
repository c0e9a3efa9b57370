package destroy_test

import (
	"errors"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/naradctl/naradctl-plane/internal/cluster"
	"github.com/naradctl/naradctl-plane/internal/copies"
	"github.com/naradctl/naradctl-plane/internal/destroy"
	"github.com/naradctl/naradctl-plane/nodeagent/partitionlog"
	"github.com/naradctl/naradctl-plane/transfer/store"
)

func TestI9ACopyNeedsEvidenceThatCoversIt(t *testing.T) {
	p := cluster.PartitionID{Topic: 1}
	judge := func(view copies.View, fate cluster.TopicFate) copies.Verdict {
		view.Topic, view.Absence.Fate = copies.Missing, fate
		return copies.Judge(view.Of("me", store.Copy{Partition: p, Place: store.Quarantined, Identity: 1}))
	}
	read := copies.View{}.WithRead(nil, nil, false)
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
