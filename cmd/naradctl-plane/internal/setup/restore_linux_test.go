package setup

import (
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"github.com/naradctl/naradctl-plane/test/rig/must"
)

func TestOnlyTheControllersFilesAreSetAside(t *testing.T) {
	disk := t.TempDir()
	dir := filepath.Join(t.TempDir(), "a controller")
	must.OK(t, os.Symlink(disk, dir))
	for _, name := range []string{"wal", "state", "postgresql"} {
		must.OK(t, os.Mkdir(filepath.Join(disk, name), 0o700))
	}
	setAside := func() string {
		out, err := exec.CommandContext(t.Context(), "sh", "-ec", sh("dir=%s\n", dir)+setAsideScript).Output()
		must.OK(t, err)
		return strings.TrimSpace(string(out))
	}
	if moved, _ := os.ReadDir(setAside()); len(moved) != 2 {
		t.Errorf("set aside: %v", moved)
	}
	if left, _ := os.ReadDir(disk); len(left) != 1 || left[0].Name() != "postgresql" {
		t.Errorf("left: %v", left)
	}
	if again := setAside(); again != "" {
		t.Errorf("a repeated run has created %s", again)
	}
}
