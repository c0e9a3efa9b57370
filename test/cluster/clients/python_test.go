package clients_test

import (
	"context"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"github.com/naradctl/naradctl-plane/test/rig/harness"
	"github.com/naradctl/naradctl-plane/test/rig/must"
)

var (
	repository = must.Get(filepath.Abs("../../.."))
	// pythonPath selects the output of "make generate-python".
	pythonPath = "PYTHONPATH=" + repository + "/bin/python"
)

// pythonDecommission runs clients/python/decommission.py on the first node.
func (s *secured) pythonDecommission(t *testing.T) {
	s = &secured{t, s.ctx, s.home, s.controller, s.agent, s.kill}
	s.sh(false, `naradctl-plane cluster access grant ops --role operator --token >ops.token
		naradctl-plane cluster access grant watcher --role viewer --token >watcher.token`)
	s.daemon("node-2", "agent", "--node-id", "node-2", "--listen", harness.FreeAddress(), "--controllers", s.controller)
	s.sh(true, "naradctl-plane cluster members | grep '^node-2 *alive'")
	run := func(token string) (string, error) {
		cmd := s.command("/usr/bin/python3", repository+"/clients/python/decommission.py", "node-1",
			"--addr", s.controller, "--tls-ca", ca+"/ca.crt", "--token-file", token)
		cmd.Env = append(cmd.Env, pythonPath)
		out, err := cmd.CombinedOutput()
		return string(out), err
	}
	if out, err := run("watcher.token"); err == nil || !strings.Contains(out, "PERMISSION_DENIED: Decommission") {
		t.Errorf("as a viewer: %v\n%s", err, out)
	}
	out, err := run("ops.token")
	for _, want := range []string{"node-1 owns", "node-2 owns", "DRAIN_BEGUN node-1", "NODE_REMOVED node-1"} {
		if err != nil || !strings.Contains(out, want) {
			t.Fatalf("%v, want %q in:\n%s", err, want, out)
		}
	}
	s.sh(true, `test "$(naradctl-plane topic peek orders --format %v | grep -c hello)" -ge 4`)
}

// generateWith runs the Python template with the guide's plugins for another language.
func generateWith(ctx context.Context, t *testing.T, plugins string) {
	head, _, _ := strings.Cut(string(must.Get(os.ReadFile(repository+"/clients/python/buf.gen.yaml"))), "\nplugins:")
	dir := t.TempDir()
	must.OK(t, os.WriteFile(dir+"/buf.gen.yaml", []byte(head+"\n"+plugins), 0o600))
	cmd := exec.CommandContext(ctx, "go", "tool", "-modfile=internal/tools/go.mod", "buf", "generate",
		"--template", dir+"/buf.gen.yaml", "-o", dir)
	cmd.Dir = repository
	out, err := cmd.CombinedOutput()
	stubs, _ := filepath.Glob(dir + "/bin/*/naradplane/v1/cluster_service_services*")
	if err != nil || len(stubs) == 0 {
		t.Errorf("no stubs for ClusterService: %v\n%s", err, out)
	}
}
