package partitionlog

import (
	"errors"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/naradctl/naradctl-plane/internal/cluster"
	"github.com/naradctl/naradctl-plane/test/rig/must"
	"github.com/naradctl/naradctl-plane/transfer/store"
)

// A power failure during an install can leave the move's copy in both places. The next start removes the staged twin,
// unless the installed copy is damaged.
func TestRollbackDoesNotOverwriteAStagedCopy(t *testing.T) {
	src, _ := filled(t, vfs.NewMem(), 20)
	must.OK(t, src.Freeze(bg, part, store.FreezeToken{MoveID: 11, Handoff: 1}))
	m, err := src.Manifest(part, nil)
	must.OK(t, err)
	fs := vfs.NewMem()
	s := openStore(t, fs, 0)
	st := stageAll(t, s, src, m)
	finalize(t, st, m)
	must.OK(t, errors.Join(st.Install(store.Pending{MoveID: 11, Handoff: 1}), st.Close(), s.Shutdown()))
	_, err = vfs.Clone(fs, fs, s.activeDir(part), s.stagingDir(part, 11))
	must.OK(t, err)
	must.OK(t, fs.Remove(fs.PathJoin(s.activeDir(part), stateName)))

	s = openStore(t, fs, 0)
	_, err = s.Repair(bg, part, RepairOptions{AcceptStateLoss: true})
	must.OK(t, err)
	if err := s.Rollback(part, 11); cluster.ReasonOf(err) != cluster.ReasonBlocked {
		t.Errorf("got %v, want BLOCKED", err)
	}
	if copies, err := s.Copies(); err != nil || len(copies) != 2 {
		t.Errorf("got the copies %+v (%v), want the staged and the installed one", copies, err)
	}
}

func TestRollbackNeedsTheMovesPendingCopy(t *testing.T) {
	s := openStore(t, vfs.NewMem(), 0)
	if err := s.Rollback(part, 11); cluster.ReasonOf(err) != cluster.ReasonNotFound {
		t.Errorf("without a copy: got %v, want NOT_FOUND", err)
	}
	must.OK(t, s.Create(part, 11))
	// NOT_FOUND would tell the caller that the active place is vacant.
	for name, move := range map[string]cluster.MoveID{"not pending": 11, "another move": 12} {
		if err := s.Rollback(part, move); err == nil || cluster.ReasonOf(err) == cluster.ReasonNotFound {
			t.Errorf("%s: got %v, want a refusal because of the active copy", name, err)
		}
	}
}
