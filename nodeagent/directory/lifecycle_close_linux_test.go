package directory

import (
	"fmt"
	"os"
	"path/filepath"
	"testing"

	"github.com/naradctl/naradctl-plane/internal/cluster"
	"github.com/naradctl/naradctl-plane/test/rig/must"
)

// The quick check does not see a process that writes to a large tree through a hard link.
func TestARepeatedCloseStillFindsAWriter(t *testing.T) {
	s, _, dir := adopt(t)
	link := filepath.Join(t.TempDir(), "link")
	must.OK(t, os.WriteFile(link, nil, 0o600))
	must.OK(t, os.Link(link, filepath.Join(dir, "written")))
	for i := range 5000 {
		must.OK(t, os.WriteFile(filepath.Join(dir, fmt.Sprint("idle", i)), nil, 0o600))
	}
	_, err := s.Manifest(part, nil)
	must.OK(t, err)
	must.OK(t, s.Freeze(t.Context(), part, token(1)))

	r, _ := s.stateOf(part).active()
	must.OK(t, s.stateOf(part).files(*r).unfence())
	writer, err := os.OpenFile(link, os.O_WRONLY, 0)
	must.OK(t, err)
	for try := range 2 {
		if err := s.Close(part); cluster.ReasonOf(err) != cluster.ReasonBlocked {
			t.Errorf("close %d: %v", try+1, err)
		}
	}
	must.OK(t, writer.Close())
	must.OK(t, s.Close(part))
}
