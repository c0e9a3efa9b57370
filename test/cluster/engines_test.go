package cluster_test

import (
	"strings"
	"testing"

	"github.com/naradctl/naradctl-plane/test/rig/harness"
	"github.com/naradctl/naradctl-plane/test/rig/must"
	"github.com/naradctl/naradctl-plane/test/rig/need"
	"github.com/naradctl/naradctl-plane/test/stores"
)

// buildEngines builds the program in test/engines.
func buildEngines(t *testing.T) string {
	t.Helper()
	need.Slow(t)
	need.Programs(t, "go")
	program, err := stores.BuildEngines(t.TempDir())
	must.OK(t, err)
	return program
}

// startEngine runs one host's service until the test ends.
func startEngine(t *testing.T, program, engine string) *stores.Engine {
	t.Helper()
	s, err := stores.NewEngine(program, engine, stores.ShortDir(t))
	t.Cleanup(func() { _ = s.Stop() }) // the test may have stopped the service
	must.OK(t, err)
	return s
}

// TestEnginesMoveWhileClientsWrite moves a shard of each recipe in docs/engines.md to another host and back.
// TestStoresMoveWhileClientsWrite covers SQLite.
func TestEnginesMoveWhileClientsWrite(t *testing.T) {
	t.Parallel()
	program := buildEngines(t)
	for _, engine := range stores.Engines {
		t.Run(engine, func(t *testing.T) {
			e := start(t, 1, 0, patient...)
			e.does("cluster", "settings", "set", "handoff_ttl=1m")
			e.pause()
			a, b := startEngine(t, program, engine), startEngine(t, program, engine)
			e.host("agent-1", engine, a)
			e.does("topic", "create", "users", "--partitions", "1", "--store", engine)
			load := e.notes([]string{"users/0"}, a, b)
			e.host("agent-2", engine, b)
			for done, to := range []string{"agent-2", "agent-1"} {
				e.must(load.More(e.ctx, 100))
				e.move("users", 0, to)
				e.until("the move has passed its audit", func() error {
					out, _ := e.cli("cluster", "moves", "--history")
					return harness.Check(strings.Count(out, "passed") > done, "%s", out)
				})
			}
			load.more()
			load.kept()
		})
	}
}
