package partitionlog

import (
	"os"
	"path/filepath"
	"testing"

	"github.com/naradctl/naradctl-plane/internal/cluster"
	"github.com/naradctl/naradctl-plane/test/rig/must"
)

func TestCreateKeepsSegmentsThatAppearedAfterTheStart(t *testing.T) {
	s := openDisk(t, t.TempDir(), func(err error) { t.Error(err) })
	restored := filepath.Join(s.activeDir(part), segmentName(0))
	must.OK(t, os.MkdirAll(filepath.Dir(restored), 0o700))
	must.OK(t, os.WriteFile(restored, []byte("records"), 0o600))
	if err := s.Create(part, 1); cluster.ReasonOf(err) != cluster.ReasonBlocked {
		t.Errorf("Create returned %v", err)
	}
	if _, err := os.Stat(restored); err != nil {
		t.Error(err)
	}
}
