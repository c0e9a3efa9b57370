package directory

import (
	"os"
	"path/filepath"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/naradctl/naradctl-plane/internal/cluster"
	"github.com/naradctl/naradctl-plane/internal/host/fstree"
	"github.com/naradctl/naradctl-plane/test/rig/must"
	"github.com/naradctl/naradctl-plane/test/rig/need"
)

func TestAMountInTheTrashIsKeptAndDoesNotPreventAStart(t *testing.T) {
	dir, origin := t.TempDir(), t.TempDir()
	inside := filepath.Join(dir, "trash", "1", "copy", "data", "shared")
	must.OK(t, os.MkdirAll(inside, 0o700))
	must.OK(t, os.WriteFile(filepath.Join(origin, "backup"), []byte("night\n"), 0o600))
	need.Available(t, "a bind mount", unix.Mount(origin, inside, "", unix.MS_BIND, ""))
	t.Cleanup(func() { must.OK(t, unix.Unmount(inside, unix.MNT_DETACH)) })
	adopting(t, dir, "", newNotes())
	has(t, filepath.Join(origin, "backup"), "night")
}

func TestFilesWithoutARecordAreNotScratchData(t *testing.T) {
	s := adopting(t, t.TempDir(), "", newNotes())
	notes := filepath.Join(s.root.activeDir(part), dataName, "notes")
	must.OK(t, os.MkdirAll(filepath.Dir(notes), 0o700))
	must.OK(t, os.WriteFile(notes, []byte("released\n"), 0o600))
	if _, err := s.createStandby(s.stateOf(part), 9); cluster.ReasonOf(err) != cluster.ReasonBlocked {
		t.Errorf("a standby in their place: %v", err)
	}
	has(t, notes, "released")
}

func TestShorteningAStagedFileSparesItsBackup(t *testing.T) {
	dir, err := fstree.Open(t.TempDir())
	must.OK(t, err)
	defer dir.Close()
	f := &stagedFile{name: "notes", dir: dir, path: "notes"}
	must.OK(t, f.grow([]byte("first\nsecond\n"), 0))
	must.OK(t, os.Link(dir.Join("notes"), dir.Join("backup")))
	must.OK(t, f.truncate(6))
	must.OK(t, f.grow([]byte("third\n"), 0))
	for name, want := range map[string]string{"notes": "first\nthird\n", "backup": "first\nsecond\n"} {
		if got, err := os.ReadFile(dir.Join(name)); err != nil || string(got) != want {
			t.Errorf("%s is %q: %v", name, got, err)
		}
	}
}
