package partitionlog

import (
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/naradctl/naradctl-plane/internal/cluster"
	"github.com/naradctl/naradctl-plane/test/rig/must"
	"github.com/naradctl/naradctl-plane/transfer/store"
)

// The marker of an old copy stays until the owner serves the partition again, so it must not prevent that.
func TestRecreateBesideTheCopyOfAnEndedMove(t *testing.T) {
	s, err := Open(Options{Dir: "/data", FS: vfs.NewMem(), RetentionInterval: -1})
	must.OK(t, err)
	t.Cleanup(func() { must.OK(t, s.Shutdown()) })
	p, old := cluster.PartitionID{Topic: 7}, store.Identity(7)
	must.OK(t, s.Create(p, old))
	s.SetOutbound(p, true)
	must.OK(t, s.Quarantine(p, old))

	accept := RepairOptions{AcceptLoss: cluster.OffsetRanges{{To: 1}}, AcceptStateLoss: true}
	if _, err := s.Recreate(p, 20, accept); cluster.ReasonOf(err) != cluster.ReasonBlocked {
		t.Fatalf("during a move: %v, want BLOCKED", err)
	}
	accept.MovesEnded = true
	_, err = s.Recreate(p, 20, accept)
	must.OK(t, err)
	copies, err := s.CopiesOf(p)
	must.OK(t, err)
	if len(copies) != 2 || copies[0].Place != store.Active || copies[0].Identity == old || copies[1].Identity != old {
		t.Fatalf("copies are %+v, want a new active one and the old one", copies)
	}
}
