package directory

import (
	"os"
	"path/filepath"
	"testing"

	"github.com/naradctl/naradctl-plane/internal/cluster"
	"github.com/naradctl/naradctl-plane/test/rig/must"
)

func TestI2DamagedStrandedCopyIsNotHandedOff(t *testing.T) {
	for _, damaged := range []bool{false, true} {
		s, n := served(t)
		n.write(t, s, "acknowledged")
		r, _ := s.stateOf(part).active()
		s.auditor.recordBaseline(s.stateOf(part), *r, nil)
		if damaged {
			must.OK(t, os.Truncate(filepath.Join(s.root.activeDir(part), dataName, "sub", "notes"), 0))
		}
		must.OK(t, s.Close(part))
		must.OK(t, s.Recovery(part).Strand(1, "exit status 1"))
		err := s.Freeze(t.Context(), part, token(1))
		if !damaged {
			must.OK(t, err)
		} else if cluster.ReasonOf(err) != cluster.ReasonBlocked || s.Frozen(part) != nil {
			t.Errorf("a truncated copy was frozen for a move: %v", err)
		}
	}
}
