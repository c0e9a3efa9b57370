package clients_test

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/naradctl/naradctl-plane/test/rig/must"
	"github.com/naradctl/naradctl-plane/test/rig/need"
)

var snippets = regexp.MustCompile("(?s)```([a-z]+)\n(.*?)```")

// guide returns docs/clients.md without its section on secured clusters, and that section.
func guide(t *testing.T) (plain, secured string) {
	text, err := os.ReadFile("../../../docs/clients.md")
	must.OK(t, err)
	before, rest, _ := strings.Cut(string(text), "\n## Connect to a secured cluster\n")
	secured, after, _ := strings.Cut(rest, "\n## ")
	return before + after, secured
}

// TestGuide runs the snippets of docs/clients.md in order, except those that TestSecuredCluster runs.
func TestGuide(t *testing.T) {
	need.Slow(t)
	need.Programs(t, "bash", "curl", "jq", "node", "npm", "grpc_python_plugin")
	ctx := within(t, 5*time.Minute)
	text, _ := guide(t)
	blocks := snippets.FindAllStringSubmatch(text, -1)
	ran, bin := map[string]int{}, t.TempDir()
	must.OK(t, os.Symlink(live.binary, filepath.Join(bin, "naradctl-plane")))
	for i, b := range blocks {
		kind := b[1]
		if strings.Contains(b[2], "/decommission") {
			t.Run("decommission", func(t *testing.T) { decommissionWithCurl(t, b[2]) })
			ran["decommission"]++
			continue
		}
		code := strings.NewReplacer("localhost:7400", live.cluster.Controllers[0].Address, "localhost:7500",
			live.cluster.Agents[0].Address).Replace(b[2])
		dir, want := t.TempDir(), ""
		var cmd *exec.Cmd
		switch kind {
		case "sh":
			cmd = exec.CommandContext(ctx, "bash", "-euo", "pipefail", "-c", code)
			cmd.Dir = "../../.."
			cmd.Env = append(os.Environ(), "PATH="+bin+":"+os.Getenv("PATH"),
				"NARADPLANE_ADDR="+live.cluster.Controllers[0].Address)
			if strings.Contains(code, "npm install") {
				cmd.Dir = projectNextToClone(t)
				cmd.Args[len(cmd.Args)-1] += `node -e 'import("@naradctl/client")'`
			}
			if strings.Contains(code, "/watch") {
				startWatch(t, cmd).until(`"event":|"snapshot":`)
				continue
			}
		case "python":
			// The system's Python has Debian's packages.
			cmd, want = exec.CommandContext(ctx, "/usr/bin/python3", "-c", code), "hello"
			cmd.Env = append(os.Environ(), pythonPath)
		case "yaml":
			generateWith(ctx, t, code)
			continue
		case "go":
			file := filepath.Join(dir, "main.go")
			must.OK(t, os.WriteFile(file, []byte(code), 0o644))
			cmd, want = exec.CommandContext(ctx, "go", "run", file), "guide-go/2 is at"
		case "ts":
			if text, err := built(); err != nil {
				t.Fatalf("%v\n%s", err, text)
			}
			// The snippets have no type annotations, so Node.js can run them. They must be inside the package to import
			// it.
			file := filepath.Join(typescript, "dist", fmt.Sprintf("guide-%d.mjs", i))
			must.OK(t, os.WriteFile(file, []byte(code), 0o644))
			cmd, want = exec.CommandContext(ctx, "node", file), "guide-ts/2 is at"
		default:
			t.Fatalf("snippet %d is %s: no test runs it", i, kind)
		}
		out, err := cmd.CombinedOutput()
		if err != nil || !strings.Contains(string(out), want) ||
			(want != "" && !strings.Contains(string(out), "hello")) {
			t.Errorf("snippet %d (%s): %v\n%s\n--- printed, want %q\n%s", i, kind, err, code, want, out)
		}
		ran[kind]++
	}
	if ran["sh"] < 3 || ran["go"] < 1 || ran["ts"] < 1 || ran["python"] < 1 || ran["decommission"] < 2 {
		t.Errorf("ran %v", ran)
	}
}

// projectNextToClone returns an empty npm project next to a copy of the TypeScript client's sources.
func projectNextToClone(t *testing.T) string {
	dir := t.TempDir()
	cmd := exec.CommandContext(t.Context(), "bash", "-ec", `to=$0/naradctl-plane/clients/typescript
		mkdir -p "$to" "$0/app"; cp -r *.json src test "$to"; echo {} >"$0/app/package.json"`, dir)
	cmd.Dir = typescript
	must.OK(t, cmd.Run())
	return filepath.Join(dir, "app")
}
