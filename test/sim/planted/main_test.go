package main

import (
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"testing"

	"github.com/naradctl/naradctl-plane/test/rig/must"
)

// TestPatchesApply checks that both git and this command can apply every patch to the current code.
func TestPatchesApply(t *testing.T) {
	const root = "../../.."
	bugs, _, err := load(root)
	must.OK(t, err)
	for _, b := range bugs {
		cmd := exec.Command("git", "apply", "--check", filepath.Join("test/sim/planted", b.name+".patch"))
		cmd.Dir = root
		if out, err := cmd.CombinedOutput(); err != nil {
			t.Errorf("%s: update it for the current code: %v\n%s", b.name, err, out)
		}
		text, err := os.ReadFile(b.path)
		must.OK(t, err)
		if b.text() != string(text) {
			t.Errorf("%s: -record would change more than its seeds:\n%s", b.name, b.text())
		}
	}
}

func TestHintsComeFirst(t *testing.T) {
	if got, want := (bug{seeds: []int{2, 90}}).candidates(5), []int{2, 90, 1, 3, 4}; !slices.Equal(got, want) {
		t.Errorf("got %v, want %v", got, want)
	}
}
