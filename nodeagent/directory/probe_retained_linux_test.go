package directory

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"github.com/naradctl/naradctl-plane/internal/health"
	"github.com/naradctl/naradctl-plane/test/rig/must"
	"github.com/naradctl/naradctl-plane/transfer/store"
)

func TestLastingWriterOfAKeptCopyIsReported(t *testing.T) {
	s, err := Open(Options{Dir: t.TempDir(), Driver: &scriptedProber{}, Unwatched: true})
	must.OK(t, err)
	defer s.Shutdown()
	ps, where := s.stateOf(part), copyLocation{store.Quarantined, 1}
	ps.view.copies[where] = &copyInfo{}
	away := filesIn(s.root.dir(part, where)).away
	must.OK(t, os.MkdirAll(away, 0o700))
	hold := func(flag int) (end func()) {
		file := must.Get(os.OpenFile(filepath.Join(away, "rows"), flag|os.O_CREATE, 0o600))
		defer file.Close()
		cmd := exec.Command("sleep", "600")
		cmd.Dir, cmd.Stdout = away, file
		must.OK(t, cmd.Start())
		return func() { _, _ = cmd.Process.Kill(), cmd.Wait() }
	}
	used := s.prober.checkRetained(nil)
	search := func() []health.Problem {
		used = s.prober.checkRetained(used)
		s.prober.checkClose(ps)
		return s.Problems()
	}
	defer hold(os.O_RDONLY)()
	if got := append(search(), search()...); len(got) > 0 {
		t.Errorf("a reader is reported: %v", got)
	}
	end := hold(os.O_WRONLY)
	if got := search(); len(got) > 0 {
		t.Errorf("a writer that may be brief is reported: %v", got)
	}
	got := search()
	if len(got) != 1 || got[0].Cause != health.StopFailed || !strings.Contains(fmt.Sprint(got), "kept copy in "+away) {
		t.Errorf("with a writer: %v", got)
	}
	end()
	if got := search(); len(got) > 0 {
		t.Errorf("after its exit: %v", got)
	}
}
