package main

import (
	"os"
	"os/exec"
	"path/filepath"
	"testing"

	"github.com/naradctl/naradctl-plane/test/rig/must"
)

// TestPatchesApply checks that both git and this command can apply every patch to the current code.
func TestPatchesApply(t *testing.T) {
	patches, err := filepath.Glob("*.patch")
	if err != nil || len(patches) == 0 {
		t.Fatalf("%d patches, %v", len(patches), err)
	}
	for _, p := range patches {
		cmd := exec.Command("git", "apply", "--check", filepath.Join("test/sim/planted", p))
		cmd.Dir = "../../.."
		if out, err := cmd.CombinedOutput(); err != nil {
			t.Errorf("%s: update it for the current code: %v\n%s", p, err, out)
		}
		text, err := os.ReadFile(p)
		must.OK(t, err)
		if _, err := patchFiles(cmd.Dir, string(text)); err != nil {
			t.Errorf("%s: %v", p, err)
		}
	}
}
