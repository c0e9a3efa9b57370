package directory

import (
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/naradctl/naradctl-plane/test/rig/must"
)

// withUnreadableFile returns a service in maintenance whose move has failed to read a file.
func withUnreadableFile(t *testing.T) *fileRig {
	g := newFileRig(t, "database")
	ps := g.s.stateOf(part)
	_ = ps.noteUnreadable(ps.current(), "read", "control", syscall.EIO) // the result is the move's refusal
	g.run("look, maintenance")
	return g
}

func TestRestartedAgentLeavesAServiceStoppedForItsRescue(t *testing.T) {
	g := withUnreadableFile(t)
	g.boot("first", "")
	if err := g.step("open"); err == nil || !strings.Contains(err.Error(), "stays closed") || g.driver.process != nil {
		t.Fatalf("the start has returned %v", err)
	}
	g.maintenance = false
	g.run("open, next move, offer, list, look")
	if r := g.s.stateOf(part).current(); r.Unreadable != "" {
		t.Errorf("%s is still recorded as unreadable after a move has read it", r.Unreadable)
	}
}

func TestRescuedFilesThatLackLaterWritesGetAWarning(t *testing.T) {
	g, rescued := withUnreadableFile(t), t.TempDir()
	must.OK(t, os.CopyFS(rescued, os.DirFS(g.dir)))
	if warnings := g.s.laterWrites("db/0", rescued); len(warnings) > 0 {
		t.Errorf("a current copy: %q", warnings)
	}
	later := time.Now().Add(time.Minute)
	must.OK(t, os.Chtimes(filepath.Join(g.dir, "control"), later, later))
	if warnings := g.s.laterWrites("db/0", rescued); len(warnings) != 1 || !strings.Contains(warnings[0], "control") {
		t.Errorf("an outdated copy: %q", warnings)
	}
}
