package directory

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/naradctl/naradctl-plane/internal/cluster"
	"github.com/naradctl/naradctl-plane/test/rig/must"
)

func TestAdoptionsAndMovesRefuseTheSamePaths(t *testing.T) {
	s, _, _ := adopt(t)
	other, top := sibling(t, s), resolved(t.TempDir())
	s.opts.AgentDir = filepath.Join(t.TempDir(), "link")
	must.OK(t, os.Symlink(filepath.Join(top, "agent"), s.opts.AgentDir))
	for dir, want := range map[string]string{
		top + "/agent/apps/db":                         "agent's own files",
		resolved(s.opts.Dir) + "/db":                   "agent's own files",
		resolved(other.opts.Dir) + "/apps/1/db":        "agent's own files",
		top + "/" + strings.Repeat("x", maxBaseName+1): "longer than",
		top + "/agent-apps/db":                         "",
	} {
		must.OK(t, os.MkdirAll(dir, 0o755))
		_, adoption := s.checkAdoptable("new/0", dir)
		_, move := s.checkDestinationPath(dir)
		for _, err := range []error{adoption, move} {
			if (err == nil) != (want == "") || err != nil && !strings.Contains(err.Error(), want) {
				t.Errorf("%s: got %v, want %q", dir, err, want)
			}
		}
	}
}

func TestACopyAdoptedInTheStoresDirectoryReturnsToAManagedOne(t *testing.T) {
	s, _, dir := adopt(t)
	if got := s.ChosenDirectory(part); got != dir {
		t.Errorf("an ordinary adoption returns to %q", got)
	}
	kept := filepath.Join(resolved(s.opts.Dir), "quarantined/3-0-7/away")
	must.OK(t, os.MkdirAll(kept, 0o755))
	must.Get(s.checkAdoptable("new/0", kept))
	next := cluster.PartitionID{Topic: part.Topic + 1}
	must.OK(t, s.CreateAt(next, topicID+1, kept))
	if got := s.ChosenDirectory(next); got != "" {
		t.Errorf("it returns to %s, which cannot receive a move", got)
	}
}
