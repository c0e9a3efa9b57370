package directory

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/naradctl/naradctl-plane/driver"
	"github.com/naradctl/naradctl-plane/internal/cluster"
	"github.com/naradctl/naradctl-plane/internal/drivers/contract"
	"github.com/naradctl/naradctl-plane/test/rig/mounts"
	"github.com/naradctl/naradctl-plane/test/rig/must"
	"github.com/naradctl/naradctl-plane/transfer/store"
)

// tenant owns only sub/notes, and its file moves omit only *.pid.
type tenant struct{ neighbors []error }

func (n *tenant) CheckNeighbors(context.Context, driver.Partition) []error { return n.neighbors }

func (*tenant) FileRules(driver.Partition, string) contract.FileRules {
	return contract.FileRules{
		Foreign: func(path string) bool { return path != "sub/notes" },
		Omitted: driver.Files{Omitted: []string{"*.pid"}}.IsOmitted,
	}
}

var foreignSample = []string{"backup.rdb", "list.pid", "other/deep/dump.rdb", "sub/saved"}

// crowded adopts dir, and fills it with foreignSample. Each file contains its name.
func crowded(t *testing.T, dir string) (*Store, *tenant) {
	for _, name := range append([]string{"sub/notes"}, foreignSample...) {
		must.OK(t, os.MkdirAll(filepath.Dir(filepath.Join(dir, name)), 0o755))
		must.OK(t, os.WriteFile(filepath.Join(dir, name), []byte(name), 0o600))
	}
	must.OK(t, os.WriteFile(filepath.Join(dir, "empty.pid"), nil, 0o600))
	s, err := Open(Options{
		Dir: t.TempDir(), Driver: newNotes(), Starts: true, Unwatched: true,
		Name: func(cluster.PartitionID) (string, bool) { return "db/0", true },
	})
	must.OK(t, err)
	t.Cleanup(func() { must.OK(t, s.Shutdown()) })
	n := &tenant{}
	s.opts.abilities.Extras.Tenancy = n
	must.OK(t, s.CreateAt(part, topicID, dir))
	must.OK(t, s.Open(part, 1))
	return s, n
}

// leaveWarm turns the active copy into the old copy of a warm move.
func leaveWarm(t *testing.T, s *Store) {
	must.OK(t, s.Freeze(t.Context(), part, token(1)))
	must.OK(t, s.Close(part))
	must.OK(t, changeRecord(s, func(r *record) { r.Replicating = 1 }))
}

func hasSetAside(t *testing.T, s *Store, want ...string) (dir string) {
	t.Helper()
	dirs := s.ForeignDirectories()
	if len(dirs) != 1 {
		t.Fatalf("the foreign files are in %q", dirs)
	}
	found, err := findForeign(dirs[0], func(string) bool { return true })
	if err != nil || !slices.Equal(found.files, want) {
		t.Errorf("%q were set aside, want %q: %v", found.files, want, err)
	}
	for _, name := range want {
		has(t, filepath.Join(dirs[0], name), strings.TrimSuffix(name, ".2"))
	}
	return dirs[0]
}

func TestI9ForeignFilesOutlastTheirCopy(t *testing.T) {
	for _, how := range []string{"expired", "moved back", "decommissioned", "mount point"} {
		t.Run(how, func(t *testing.T) {
			dir, place := filepath.Join(t.TempDir(), "service"), store.Active
			if how == "mount point" {
				dir = mounts.NewSmall(t, 1<<20).Dir
			}
			s, _ := crowded(t, dir)
			leaveWarm(t, s)
			switch how {
			case "moved back":
				place = store.Quarantined
				must.OK(t, s.Quarantine(part, topicID))
			case "decommissioned":
				if left := s.SetAsideForeign(); left != nil {
					t.Errorf("%q remain", left)
				}
				hasSetAside(t, s, foreignSample...)
				has(t, dir+".away/sub/notes", "notes")
			}
			must.OK(t, s.Delete(part, place, topicID))
			must.OK(t, s.CheckDirectory(part, dir))
			must.OK(t, os.RemoveAll(hasSetAside(t, s, foreignSample...)))
			if dirs := s.ForeignDirectories(); dirs != nil || exists(adoptedFiles(dir, "").away) {
				t.Errorf("the old copy remains, or %q", dirs)
			}
		})
	}
}

func TestFileMoveLeavesOnlyOmittedFilesBehind(t *testing.T) {
	s, _ := crowded(t, filepath.Join(t.TempDir(), "service"))
	offer, err := s.Offer(t.Context(), part, 0)
	must.OK(t, err)
	if len(offer.Blockers) > 0 || !strings.HasSuffix(strings.Join(offer.Notes, "\n"), `: "list.pid"`) {
		t.Errorf("the offer is %+v", offer.Plan)
	}
	must.OK(t, s.Freeze(t.Context(), part, token(1)))
	must.OK(t, s.Delete(part, store.Active, topicID))
	hasSetAside(t, s, "list.pid")
}

func TestInterruptedSetAsideKeepsTheCopyAndOverwritesNothing(t *testing.T) {
	dir := filepath.Join(t.TempDir(), "service")
	s, _ := crowded(t, dir)
	leaveWarm(t, s)
	aside := fmt.Sprintf("%s.foreign-%d", dir, topicID)
	must.OK(t, os.Mkdir(aside, 0o700))
	must.OK(t, os.WriteFile(aside+"/backup.rdb", []byte("an earlier backup.rdb"), 0o600))
	must.OK(t, os.Symlink(t.TempDir(), aside+"/sub"))
	if s.Delete(part, store.Active, topicID) == nil {
		t.Fatal("a file was moved through a link")
	}
	if left := s.SetAsideForeign(); !slices.Equal(left, []string{dir + ".away/sub/saved"}) {
		t.Errorf("a decommission would name %q", left)
	}
	must.OK(t, os.Remove(aside+"/sub"))
	must.OK(t, s.Delete(part, store.Active, topicID))
	hasSetAside(t, s, slices.Insert(slices.Clone(foreignSample), 1, "backup.rdb.2")...)
}

func TestNeighborBlocksTheOfferAndTheFreeze(t *testing.T) {
	s, n := crowded(t, filepath.Join(t.TempDir(), "service"))
	n.neighbors = []error{errors.New("another server")}
	if offer, err := s.Offer(t.Context(), part, 0); err != nil || len(offer.Blockers) != 1 {
		t.Errorf("the offer is %+v: %v", offer, err)
	}
	if err := s.Freeze(t.Context(), part, token(1)); cluster.ReasonOf(err) != cluster.ReasonBlocked || !s.Serves() {
		t.Errorf("the freeze has stopped the service, or returns %v", err)
	}
}
