package main

import (
	"context"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"testing/synctest"

	"github.com/naradctl/naradctl-plane/test/rig/fabric"
	"github.com/naradctl/naradctl-plane/test/rig/mounts"
	"github.com/naradctl/naradctl-plane/test/rig/must"
	"github.com/naradctl/naradctl-plane/test/rig/need"
)

// everything is the configuration of `make chaos`.
var everything = Options{Seed: 1, Each: true, Clock: true, Disks: true, Outages: true, Agents: 4}

// TestEveryKindIsInjected injects each kind that `make chaos` can draw. It reruns itself in private namespaces.
func TestEveryKindIsInjected(t *testing.T) {
	need.Slow(t)
	need.Programs(t, "redis-server", "redis-cli")
	need.Available(t, "FUSE", mounts.Unavailable())
	if !fabric.Isolated() {
		t.Parallel()
		binary := filepath.Join(t.TempDir(), "naradctl-plane")
		mustRun(t, "test/cluster/chaos/clock.sh", binary)
		code, err := fabric.Isolate("-test.run=^"+t.Name()+"$", "-test.v", binary)
		need.Available(t, "namespaces", err)
		if code != 0 {
			t.Errorf("the isolated test exited with %d", code)
		}
		return
	}
	o := everything
	network, err := fabric.NewNamespaces(o.Seed)
	need.Available(t, "namespaces", err)
	o.Network, o.Binary = network, os.Args[len(os.Args)-1]
	shortRun(t, o)
}

// TestRemainingKindsAreInjected injects every other kind, in a cluster that starts with the latest release.
func TestRemainingKindsAreInjected(t *testing.T) {
	need.Slow(t)
	t.Parallel()
	releases := strings.Fields(string(must.Get(os.ReadFile("../../released/RELEASES"))))
	released := filepath.Join(root, "bin", "releases", releases[len(releases)-1])
	if _, err := os.Stat(released); err != nil { // `make upgrade-build` has not built it
		mustRun(t, "env", "-u", "RELEASE", "test/released/build.sh", released)
	}
	o := Options{Seed: 1, Each: true, Released: released, Network: loopback{fabric.NewProxies(1)}}
	for _, k := range kinds {
		if k.can != nil && !k.can(everything) {
			o.Only = append(o.Only, k.name)
		}
	}
	v := shortRun(t, o)
	for _, name := range o.Only {
		if v.Faults[name] == 0 {
			t.Errorf("no test injects the kind %s", name)
		}
	}
}

// root is the repository's top directory.
var root = must.Get(filepath.Abs("../../.."))

func mustRun(t *testing.T, program string, args ...string) {
	t.Helper()
	cmd := exec.CommandContext(t.Context(), program, args...)
	cmd.Dir = root
	if out, err := cmd.CombinedOutput(); err != nil {
		t.Fatalf("%s: %v\n%s", cmd, err, out)
	}
}

// TestOnlyInjectedKindsCount checks that a skipped step is repeated, and that a refused action and a failed outage are
// violations.
func TestOnlyInjectedKindsCount(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r, attempts := quietRun(), 0
		r.life = t.Context()
		r.performEach(t.Context(), []*kind{
			{name: "late", act: func(*run, Step) (string, func()) {
				attempts++
				return strings.Repeat("done", attempts/3), nil
			}},
			{name: "refused", act: operator(func(*run, context.Context, Step) (string, bool) { return "no", false })},
			{name: "failed", act: outage("disk", func(*run, context.Context, Step) error { return os.ErrNotExist })},
		})
		r.outages.Wait()
		if got := r.violations(); attempts != 3 || len(got) != 1 || !strings.HasSuffix(got[0], "[refused failed]") {
			t.Errorf("%d attempts and violations %q, want 3 and one about two kinds", attempts, got)
		}
	})
}
