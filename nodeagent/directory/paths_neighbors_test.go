package directory

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/naradctl/naradctl-plane/internal/cluster"
	"github.com/naradctl/naradctl-plane/test/rig/must"
	"github.com/naradctl/naradctl-plane/transfer/store"
)

// operatorRuns runs a shell command next to an adopted directory.
func operatorRuns(t *testing.T, dir, command string) {
	t.Helper()
	shell(t, filepath.Dir(dir), command)
}

// leave turns the served copy into the old copy of a move.
func leave(t *testing.T, s *Store) {
	t.Helper()
	must.OK(t, s.Freeze(t.Context(), part, token(1)))
	must.OK(t, s.Close(part))
}

// sibling returns another store of the same node.
func sibling(t *testing.T, s *Store) *Store {
	t.Helper()
	other := adopting(t, t.TempDir(), "", newNotes())
	s.opts.Siblings = func() []*Store { return []*Store{s, other} }
	other.opts.Siblings = s.opts.Siblings
	return other
}

func TestObstacleToTheFenceBlocksAMoveButNotTheService(t *testing.T) {
	for name, command := range map[string]string{
		"stale copy":      "cp -a service service.away; echo stale >service.away/sub/notes",
		"empty directory": "mkdir service.away",
		"file":            "echo mine >service.away",
		"link":            "ln -s service service.away",
		"relocated":       "mv service elsewhere; ln -s elsewhere service",
	} {
		t.Run(name, func(t *testing.T) {
			s, n, dir := adopt(t)
			operatorRuns(t, dir, command)
			if _, err := s.Manifest(part, nil); cluster.ReasonOf(err) != cluster.ReasonBlocked {
				t.Errorf("the copy begins: %v", err)
			}
			err := s.Freeze(t.Context(), part, token(1))
			if cluster.ReasonOf(err) != cluster.ReasonBlocked || n.file[dir] == nil {
				t.Errorf("the service was stopped: %v", err)
			}
			must.OK(t, s.Thaw(part, token(1)))

			must.OK(t, n.file[dir].Close()) // the host reboots
			n = newNotes()
			must.OK(t, adopting(t, s.opts.Dir, dir, n).Open(part, 1))
			if n.file[dir] == nil {
				t.Error("the service was not started")
			}
			has(t, filepath.Join(dir, "sub", "notes"), "before")
		})
	}
}

func TestOperatorsFileAtTheOldPathIsKept(t *testing.T) {
	for name, c := range map[string]struct{ command, check string }{
		"small file":    {"echo dump >service", "grep -qx dump service"},
		"large file":    {"yes naradctl-plane | head -n 5000 >service", `test "$(wc -l <service)" -eq 5000`},
		"dangling link": {"ln -s unmounted service", "test -L service"},
	} {
		t.Run(name, func(t *testing.T) {
			s, _, dir := adopt(t)
			leave(t, s)
			operatorRuns(t, dir, "rm service; "+c.command)
			if err := s.Open(part, 2); err == nil {
				t.Fatal("the old copy has displaced the operator's file")
			}
			must.OK(t, s.Quarantine(part, topicID))
			must.OK(t, s.Delete(part, store.Quarantined, topicID))
			if name != "dangling link" { // closing the copy again has replaced the link, but not its target
				operatorRuns(t, dir, c.check)
			}

			s, _, dir = adopt(t)
			leave(t, s)
			operatorRuns(t, dir, "rm service; "+c.command)
			must.OK(t, s.Delete(part, store.Active, topicID))
			operatorRuns(t, dir, c.check+"; test ! -e service.away")
		})
	}
}

func TestOldCopyIsNotServedFromTheOperatorsDirectory(t *testing.T) {
	s, _, dir := adopt(t)
	leave(t, s)
	operatorRuns(t, dir, "rm service; mkdir -p service/sub; echo other >service/sub/notes")
	if err := s.Open(part, 2); cluster.ReasonOf(err) != cluster.ReasonBlocked {
		t.Errorf("opening the old copy: %v", err)
	}
}

func TestFilesOfAnActiveCopyCannotBeAdopted(t *testing.T) {
	for _, adopted := range []bool{true, false} {
		s, _, _ := adopt(t)
		if !adopted {
			s = adopting(t, t.TempDir(), "", newNotes())
			must.OK(t, s.Create(part, topicID))
			must.OK(t, s.Open(part, 1))
		}
		other, active := sibling(t, s), store.Copy{Partition: part, Place: store.Active, Identity: topicID}
		_, err := other.checkAdoptable("new/0", s.Where(active))
		if cluster.ReasonOf(err) != cluster.ReasonAlreadyExists {
			t.Errorf("another store adopts the served directory: %v", err)
		}
		leave(t, s)
		old := s.Where(active)
		for _, by := range []*Store{s, other} {
			if _, err := by.checkAdoptable("new/0", old); err == nil || !strings.Contains(err.Error(), "cp -a") {
				t.Errorf("a new topic adopts %s: %v", old, err)
			}
		}
		// A replacement quarantines the old copy, which renames it unless it is adopted.
		if _, err := s.checkAdoptable("redis-main/0", old); (err == nil) != adopted {
			t.Errorf("replacing the partition with %s: %v", old, err)
		}
	}
}

func TestFilesThatAnotherStoreHasAdoptedAreNotDeleted(t *testing.T) {
	s, _, dir := adopt(t)
	other := sibling(t, s)
	leave(t, s)
	must.OK(t, s.Quarantine(part, topicID)) // the partition has moved back
	operatorRuns(t, dir, "rm service; mv service.away service")

	next := cluster.PartitionID{Topic: part.Topic + 1}
	must.OK(t, other.CreateAt(next, topicID+1, dir))
	if copies, _ := s.Copies(); len(copies) > 0 {
		t.Errorf("the first store still lists %v", copies)
	}
	must.OK(t, other.Open(next, 1))
	must.OK(t, other.Quarantine(next, topicID+1)) // its topic is deleted
	must.OK(t, s.Delete(part, store.Quarantined, topicID))
	if _, err := os.Stat(filepath.Join(dir+".away", "sub", "notes")); err != nil {
		t.Errorf("the other store's only copy is gone: %v", err)
	}
}
