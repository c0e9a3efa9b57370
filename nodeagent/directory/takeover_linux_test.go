package directory

import (
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/naradctl/naradctl-plane/internal/cluster"
	"github.com/naradctl/naradctl-plane/test/linestore"
	"github.com/naradctl/naradctl-plane/test/rig/must"
	"github.com/naradctl/naradctl-plane/test/rig/need"
	"github.com/naradctl/naradctl-plane/transfer/store"
)

// restoreInPlace does what an operator would a minute after the source has died. The directory keeps its inode.
func (h *pathHost) restoreInPlace() {
	h.t.Helper()
	must.OK(h.t, h.lines.Close(h.t.Context(), linesPartition))
	for _, name := range []string{standbyName, recordName} {
		if path := filepath.Join(h.root.activeDir(part), name); exists(path) {
			must.OK(h.t, os.Chtimes(path, time.Time{}, time.Now().Add(-time.Minute)))
		}
	}
	if h.top != h.path && !h.stateOf(part).reservation(9).exposed() {
		must.OK(h.t, os.Remove(h.path))
		must.OK(h.t, os.Mkdir(h.path, 0o700))
	}
	entries, err := os.ReadDir(h.path)
	must.OK(h.t, err)
	for _, e := range entries {
		if !e.IsDir() {
			must.OK(h.t, os.Remove(filepath.Join(h.path, e.Name())))
		}
	}
	must.OK(h.t, os.WriteFile(filepath.Join(h.path, linestore.DataFile), []byte("restored\n"), 0o600))
}

func TestI9ABackupRestoredIntoTheDirectoryOfAMoveIsKept(t *testing.T) {
	need.Slow(t)
	endings := map[string]func(*testing.T, *pathHost){
		"cancelled": func(t *testing.T, to *pathHost) { must.OK(t, to.DropStaging(part, 9)) },
		"restarted as a file move": func(t *testing.T, to *pathHost) {
			if _, err := to.Stage(t.Context(), part, 9); cluster.ReasonOf(err) != cluster.ReasonBlocked {
				t.Errorf("the move continues: %v", err)
			}
			must.OK(t, to.DropStaging(part, 9))
		},
		// While the source is dead the move's copy is not dropped, so the replacement comes first.
		"replaced": func(t *testing.T, to *pathHost) {
			_, _, err := to.PreviewRestored(t.Context(), "db/0", to.path)
			must.OK(t, err)
			must.OK(t, to.CreateAt(part, 12, to.path))
			to.crash()
			must.OK(t, to.Open(part, 3))
			must.OK(t, to.DropStaging(part, 9))
			must.OK(t, to.lines.Read(t.Context(), linesPartition, "restored"))
		},
	}
	for _, state := range []string{"missing parents", "empty directory", "old copy", "mount point"} {
		for method, warm := range map[string]bool{"file": false, "warm": true} {
			for _, point := range []string{"copying", "installed"} {
				for ending, end := range endings {
					t.Run(strings.Join([]string{state, method, point, ending}, "/"), func(t *testing.T) {
						t.Parallel()
						to := vacantPaths[state](t)
						crashPoints[point](plan(t, to, warm))
						if _, _, err := to.PreviewRestored(t.Context(), "db/0", to.path); err == nil {
							t.Error("the move's own copy can replace the partition")
						}
						to.restoreInPlace()
						to.crash()
						must.OK(t, to.Rollback(part, 9))
						end(t, to)
						has(t, filepath.Join(to.path, linestore.DataFile), "restored\n")
						if away := (record{Adopted: to.path, AwaySuffix: "-9"}).files("").away; exists(away) {
							t.Errorf("%s is left", away)
						}
					})
				}
			}
		}
	}
}

func TestI9ALostStandbyIsNotRebuiltOverABackup(t *testing.T) {
	to := plainHost(t)
	plan(t, to, true).catchUp()
	to.restoreInPlace()
	// A poll that fails is no evidence for the files.
	if _, err := to.Standby(t.Context(), part, 9, store.Upstream{}); err == nil {
		t.Fatal("the poll has succeeded")
	}
	to.stateOf(part).standby.Load().detached = true
	if _, err := to.Standby(t.Context(), part, 9, store.Upstream{}); cluster.ReasonOf(err) != cluster.ReasonBlocked {
		t.Errorf("the move continues: %v", err)
	}
	has(t, filepath.Join(to.path, linestore.DataFile), "restored\n")
}

func TestAStandbyThatFollowsItsSourceAgainIsDeleted(t *testing.T) {
	to := plainHost(t)
	a, before := plan(t, to, true), to.contents()
	a.catchUp()
	must.OK(t, os.Chtimes(filepath.Join(to.root.activeDir(part), standbyName), time.Time{}, time.Now().Add(-time.Hour)))
	a.catchUp()
	must.OK(t, to.DropStaging(part, 9))
	to.unchanged(before)
}
