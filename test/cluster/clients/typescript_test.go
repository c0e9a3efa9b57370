package clients_test

import (
	"context"
	"encoding/json"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/naradctl/naradctl-plane/test/rig/must"
	"github.com/naradctl/naradctl-plane/test/rig/need"
)

const typescript = "../../../clients/typescript"

// npm runs a command of Node.js in the TypeScript client's folder.
func npm(ctx context.Context, env []string, args ...string) (string, error) {
	cmd := exec.CommandContext(ctx, args[0], args[1:]...)
	cmd.Dir = typescript
	cmd.Env = append(os.Environ(), env...)
	text, err := cmd.CombinedOutput()
	return string(text), err
}

// built compiles the TypeScript client once, with the packages that its lock file names.
var built = sync.OnceValues(func() (string, error) {
	ctx, cancel := context.WithTimeout(context.Background(), 12*time.Minute)
	defer cancel()
	if text, err := npm(ctx, nil, "npm", "ci", "--no-audit", "--no-fund"); err != nil {
		return "Node.js 20 or later and npm are needed:\n" + text, err
	}
	return npm(ctx, nil, "npx", "tsc")
})

// TestTypeScript runs the TypeScript client's tests against the live cluster.
func TestTypeScript(t *testing.T) {
	need.Slow(t)
	need.Programs(t, "node", "npm")
	if text, err := built(); err != nil {
		t.Fatalf("%v\n%s", err, text)
	}
	cut := newLink(t, live.cluster.Controllers[0].Address, 300*time.Millisecond)
	lossy := newLossy(t, live.cluster.Controllers[0].Address, "/CreateTopic")
	text, err := npm(within(t, 3*time.Minute), []string{
		"CLUSTER_TEST_CONTROLLERS=" + strings.Join(live.cluster.ControllerAddresses(), ","),
		"CLUSTER_TEST_CUT=" + cut.address, "CLUSTER_TEST_LOSSY=" + lossy.address,
	}, "node", "--test", "dist/test/")
	if err != nil || !strings.Contains(text, "# pass 17") {
		t.Errorf("%v\n%s", err, text)
	}
	if n := cut.connections.Load(); n < 3 {
		t.Errorf("the watch took %d connections: it was not cut", n)
	}
}

// TestPackage checks that the npm package contains only the client, its license and a README whose example runs, and
// that it has the daemons' version.
func TestPackage(t *testing.T) {
	need.Slow(t)
	need.Programs(t, "node", "npm")
	ctx := within(t, 3*time.Minute)
	if text, err := built(); err != nil {
		t.Fatalf("%v\n%s", err, text)
	}
	cmd := exec.CommandContext(ctx, "npm", "pack", "--dry-run", "--json", "--ignore-scripts")
	cmd.Dir = typescript
	text, err := cmd.Output()
	must.OK(t, err)
	var packages []struct {
		Version string
		Files   []struct{ Path string }
	}
	must.OK(t, json.Unmarshal(text, &packages))
	missing := map[string]bool{"LICENSE": true, "README.md": true, "package.json": true, "dist/src/index.js": true,
		"dist/src/index.d.ts": true, "dist/src/gen/naradplane/v1/types_pb.js": true}
	for _, f := range packages[0].Files {
		if !missing[f.Path] && !strings.HasPrefix(f.Path, "dist/src/") {
			t.Errorf("%s would be published", f.Path)
		}
		delete(missing, f.Path)
	}
	if len(missing) > 0 {
		t.Errorf("not in the package: %v", missing)
	}
	out, err := exec.CommandContext(ctx, live.cluster.Release, "version").Output()
	must.OK(t, err)
	if version := strings.Fields(string(out))[1]; packages[0].Version != version {
		t.Errorf("the package is %s, the daemons are %s", packages[0].Version, version)
	}
	ours, err := os.ReadFile("../../../LICENSE")
	must.OK(t, err)
	if text, err := os.ReadFile(filepath.Join(typescript, "LICENSE")); err != nil || string(text) != string(ours) {
		t.Errorf("the package's licence is not the repository's: %v", err)
	}

	readme, err := os.ReadFile(filepath.Join(typescript, "README.md"))
	must.OK(t, err)
	program := regexp.MustCompile("(?s)```ts\n(.*?)```").FindSubmatch(readme)
	if program == nil {
		t.Fatal("the README has no program")
	}
	file := filepath.Join(typescript, "dist", "readme.mjs")
	must.OK(t, os.WriteFile(file,
		[]byte(strings.ReplaceAll(string(program[1]), "localhost:7400", live.cluster.Controllers[0].Address)), 0o644))
	if out, err := exec.CommandContext(ctx, "node", file).CombinedOutput(); err != nil || string(out) != "hello\n" {
		t.Errorf("the README's program: %v\n%s", err, out)
	}
}
