package destroy_test

import (
	"errors"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/naradctl/naradctl-plane/internal/cluster"
	"github.com/naradctl/naradctl-plane/internal/destroy"
	"github.com/naradctl/naradctl-plane/nodeagent/partitionlog"
	"github.com/naradctl/naradctl-plane/transfer/store"
)

func TestI9ACopyNeedsEvidenceThatCoversIt(t *testing.T) {
	p := cluster.PartitionID{Topic: 1}
	for why, deletes := range map[destroy.Evidence]bool{
		{}: false, destroy.Audited(""): false, destroy.Scratch("x"): false, destroy.Expired("x"): false,
		destroy.Uncommitted("x"): false, destroy.Decided("x"): false,
		destroy.Audited("x"): true, destroy.NotAudited("x"): true, destroy.Salvaged("x"): true,
		destroy.TopicDeleted("x"): true, destroy.Operator("x"): true, destroy.Redundant("x"): true,
	} {
		s, err := partitionlog.Open(partitionlog.Options{Dir: "/data", FS: vfs.NewMem(), RetentionInterval: -1})
		if err == nil {
			err = s.Create(p, 1)
		}
		if err != nil {
			t.Fatal(err)
		}
		err = destroy.Copy(s, p, store.Active, 1, why)
		left, listErr := s.Copies()
		if (len(left) == 0) != deletes || errors.Is(err, destroy.ErrNoEvidence) == deletes {
			t.Errorf("%q left %d copies: %v", why, len(left), err)
		}
		if err := errors.Join(listErr, s.Shutdown()); err != nil {
			t.Fatal(err)
		}
	}
}
