package harness

import (
	"os"
	"path/filepath"
	"testing"

	"github.com/naradctl/naradctl-plane/internal/host/datadir"
	"github.com/naradctl/naradctl-plane/test/rig/must"
)

func TestCopyDirOmitsTheAgentsSocket(t *testing.T) {
	from, to := t.TempDir(), t.TempDir()
	defer must.Get(datadir.Listen(from)).Close()
	must.OK(t, os.WriteFile(filepath.Join(from, "file"), []byte("data"), 0o600))
	must.OK(t, os.Symlink("file", filepath.Join(from, "link")))
	must.OK(t, CopyDir(to, from))
	if entries := must.Get(os.ReadDir(to)); len(entries) != 2 {
		t.Errorf("the copy has %v, want the file and the link", entries)
	}
	if data, err := os.ReadFile(filepath.Join(to, "link")); string(data) != "data" {
		t.Errorf("the copied link leads to %q, %v", data, err)
	}
}
