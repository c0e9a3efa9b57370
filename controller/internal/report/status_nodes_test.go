package report

import (
	"strings"
	"testing"

	"github.com/naradctl/naradctl-plane/controller/internal/snapshot"
	"github.com/naradctl/naradctl-plane/internal/copies"
)

func TestSalvageEndsBeforeTheCopyIsDeleted(t *testing.T) {
	for kind, want := range map[copies.Kind]string{
		copies.Undecided: "is salvaging", copies.Salvaging: "is salvaging", copies.Superseded: "has salvaged 1 copy",
	} {
		s := newScene()
		s.Holdings["node-1"] = snapshot.Holding{Unsalvaged: 1}
		s.report("node-1").Quarantined, s.report("node-1").Copies.Counts = 1, map[string]uint32{string(kind): 1}
		if got := strings.Join(Status(s.StatusInput).GetReasons(), "; "); !strings.Contains(got, want) {
			t.Errorf("%s: want %q in %q", kind, want, got)
		}
	}
}
