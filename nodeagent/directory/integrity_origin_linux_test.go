package directory

import (
	"errors"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/naradctl/naradctl-plane/internal/cluster"
	"github.com/naradctl/naradctl-plane/internal/health"
	"github.com/naradctl/naradctl-plane/internal/host/fstree"
	"github.com/naradctl/naradctl-plane/test/rig/must"
	"github.com/naradctl/naradctl-plane/test/rig/need"
	"github.com/naradctl/naradctl-plane/transfer/store"
)

func TestJudgeOrigin(t *testing.T) {
	recorded, older, newer := fstree.ID{Born: 2}, fstree.ID{Born: 1}, fstree.ID{Born: 3}
	for name, c := range map[string]struct {
		originFacts
		want origin
	}{
		"the same":                   {originFacts{"a", "a", recorded, recorded, false, false}, originOwn},
		"newer":                      {originFacts{"a", "a", recorded, newer, true, false}, originOwn},
		"older":                      {originFacts{"a", "a", recorded, older, true, false}, originOutdated},
		"older and empty":            {originFacts{"a", "a", recorded, older, true, true}, originOwn},
		"unknown birth time":         {originFacts{"a", "a", recorded, fstree.ID{}, true, false}, originOwn},
		"no recorded birth time":     {originFacts{"a", "a", fstree.ID{}, older, true, false}, originOwn},
		"reinstalled":                {originFacts{"a", "b", recorded, recorded, false, false}, originOwn},
		"newer on another machine":   {originFacts{"a", "b", recorded, newer, true, false}, originStranger},
		"older on another machine":   {originFacts{"a", "b", recorded, older, true, false}, originStranger},
		"unknown machine":            {originFacts{"a", "", recorded, newer, true, false}, originOwn},
		"record of an older release": {originFacts{"", "b", recorded, newer, true, false}, originOwn},
	} {
		if got := judgeOrigin(c.originFacts); got != c.want {
			t.Errorf("%s: origin %d, want %d", name, got, c.want)
		}
	}
}

// boot ends the service and the store, changes the host, and opens the store on the given machine.
func (g *fileRig) boot(machine, changes string) {
	g.t.Helper()
	need.BirthTime(g.t, g.s.stateOf(part).current().Files.Directory.Born)
	must.OK(g.t, g.s.Shutdown())
	g.run(strings.TrimSuffix("crash, "+changes, ", "))
	s, err := Open(g.s.opts)
	must.OK(g.t, err)
	g.s, s.integrity.machine = s, machine
	g.run("look")
}

// refuses checks that each step fails with a text, and that the files stay in place without a service.
func (g *fileRig) refuses(text string, steps ...string) {
	g.t.Helper()
	for _, step := range steps {
		if err := g.step(step); err == nil || !strings.Contains(err.Error(), text) {
			g.t.Errorf("%s: %v, want %q", step, err, text)
		}
	}
	if problems := g.s.Problems(); len(problems) == 0 || problems[0].Remedy.Action != health.NameDirectory {
		g.t.Errorf("problems: %v", problems)
	}
	if _, err := os.Stat(filepath.Join(g.dir, "control")); err != nil || g.driver.process != nil {
		g.t.Errorf("the directory's files: %v; its service: %v", err, g.driver.process)
	}
}

func TestOutdatedDirectoryWaitsForItsDisk(t *testing.T) {
	const older = "is older than the directory that was last served"
	for _, kind := range []string{"plain", "database"} {
		t.Run(kind, func(t *testing.T) {
			g := newFileRig(t, kind)
			g.boot("first", "mount newer disk")
			g.run("open, look, problem, next move, offer")
			g.boot("first", "unmount newer disk")
			g.run("next move")
			g.refuses(older, "open", "offer", "move down", "discard", "open")
			g.run("remount newer disk, look, problem, open, offer, list")
		})
	}
}

// The fence is on the missing disk, so the original would otherwise pass for the frozen files.
func TestOutdatedDirectoryIsNotTakenForAFrozenCopy(t *testing.T) {
	g := newFileRig(t, "plain")
	g.boot("first", "mount newer disk")
	g.run("open, look, next move, offer, freeze")
	g.boot("first", "unmount newer disk")
	if err := g.s.OpenFrozen(part, 1, store.FreezeToken{MoveID: g.move, Handoff: cluster.FenceHandoff}); err == nil {
		t.Error("the original was opened as the frozen copy")
	}
	g.refuses("is older", "offer", "open")
}

func TestStrangersDirectoryIsLeftAlone(t *testing.T) {
	for _, end := range []string{"quarantine", "delete"} {
		t.Run(end, func(t *testing.T) {
			g := newFileRig(t, "database")
			g.boot("second", "restore")
			g.refuses("another machine", "open", "offer", "move down", "discard")
			g.run("start by hand, close, " + end)
			copies, err := g.s.Copies()
			_, statErr := os.Stat(filepath.Join(g.dir, "control"))
			if err != nil || len(copies) > 0 || statErr != nil || g.driver.process == nil {
				t.Errorf("copies %v, %v; the stranger's files: %v, and service: %v", copies, err, statErr,
					g.driver.process)
			}
		})
	}
}

func TestStrangersOldCopyIsNeitherNamedNorDeleted(t *testing.T) {
	g := newFileRig(t, "database")
	g.run("quarantine")
	away := g.dir + "." + awayName
	must.OK(t, errors.Join(os.Rename(away, g.dir+"-dead-disk"), os.Mkdir(away, 0o700)))
	g.s.integrity.machine = "second"
	if where := g.s.Where(store.Copy{Partition: part, Place: store.Quarantined, Identity: 8}); where == away {
		t.Errorf("the copy is said to be in %s", where)
	}
	must.OK(t, g.s.Delete(part, store.Quarantined, 8))
	if !exists(away) {
		t.Error("the stranger's directory was deleted")
	}
}

func TestRightDiskEndsTheWaitDuringMaintenance(t *testing.T) {
	g := newFileRig(t, "database")
	g.boot("first", "mount newer disk")
	g.run("open, look, maintenance")
	g.boot("first", "unmount newer disk")
	g.run("try open, remount newer disk, look, open, problem")
}

func TestReinstalledHostKeepsItsDirectory(t *testing.T) {
	g := newFileRig(t, "database")
	g.boot("second", "")
	g.run("problem")
	// The machine was recorded without a start, so a later replacement is an ordinary one.
	g.boot("second", "mount newer disk")
	g.run("open, look, problem")
}

func TestReplacementIsKeptUntilItIsRecorded(t *testing.T) {
	g := newFileRig(t, "database")
	pending := func(want int) {
		t.Helper()
		if got := g.s.Replacements(10); len(got) != want || want > 0 && got[0].Directory != g.dir {
			t.Fatalf("replacements: %v, want %d", got, want)
		}
	}
	g.boot("first", "")
	g.run("open, look")
	pending(0)
	g.boot("first", "mount newer disk")
	g.run("open")
	pending(1)
	g.boot("first", "")
	g.run("open")
	pending(1)
	g.s.ForgetReplacement(g.s.Replacements(1)[0])
	g.run("look")
	g.boot("first", "")
	pending(0)
}
