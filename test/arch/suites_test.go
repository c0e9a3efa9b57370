package arch

import (
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/naradctl/naradctl-plane/test/rig/must"
	"github.com/naradctl/naradctl-plane/test/rig/need"
)

var (
	// notSuites are the make targets that build, generate or measure.
	notSuites = regexp.MustCompile(`^(help|clean|install|build.*|packages|etcd|console|screenshot|generate.*|` +
		`dashboards|release|golden|bench.*|scale|layouts)$`)
	// combinations are the targets whose tests all belong to other targets.
	combinations = []string{"test-all", "test-long", "quick", "lint", "breaking", "planted"}
)

// TestEverySuiteIsRun checks that CI or `make test-long` runs each test target, because one that nothing runs decays.
func TestEverySuiteIsRun(t *testing.T) {
	scripts := regexp.MustCompile(`#.*`).ReplaceAllString(read(t, ".ci/run")+read(t, "test/long.sh"), "")
	run := strings.Fields(scripts)
	targets := regexp.MustCompile(`(?m)^([a-z-]+):.*## `).FindAllStringSubmatch(read(t, "Makefile"), -1)
	if len(targets) == 0 {
		t.Fatal("the Makefile describes no target")
	}
	for _, match := range targets {
		if name := match[1]; !notSuites.MatchString(name) && !slices.Contains(combinations, name) &&
			!slices.Contains(run, name) {
			t.Errorf("neither .ci/run nor test/long.sh runs make %s", name)
		}
	}
}

// TestAFailedStageFailsItsSuite also checks that the stages after a failure still run.
func TestAFailedStageFailsItsSuite(t *testing.T) {
	need.Programs(t, "bash", "make", "setsid")
	const makefile = "good:\n\t@echo fine\nlast:\n\t@echo later\nbad:\n\t@echo broken; false\n" +
		"slow:\n\t@sleep 0.5; touch done\n"
	for _, tc := range []struct {
		stages, row string
		passes      bool
	}{
		{"background good; await good", `make good +background .* ok`, true},
		{"background good slow; await_background; test -e done || exit", `make slow +background .* ok`, true},
		{"stage make bad", `make bad +foreground .* FAILED`, false},
		{"background bad good", `make bad +background .* FAILED`, false},
		{`rm -r "$stages"; timed foreground make bad; mkdir "$stages"`, "total", false},
	} {
		dir := t.TempDir()
		must.OK(t, os.MkdirAll(filepath.Join(dir, "internal/tools"), 0o700))
		const library = "internal/tools/stages.sh"
		must.OK(t, os.WriteFile(filepath.Join(dir, library), []byte(read(t, library)), 0o600))
		must.OK(t, os.WriteFile(filepath.Join(dir, "Makefile"), []byte(makefile), 0o600))
		cmd := exec.Command("bash", "-uc", ". "+library+"; begin; "+tc.stages+"; stage make last; report")
		cmd.Dir = dir
		out, err := cmd.CombinedOutput()
		if passed := err == nil; passed != tc.passes {
			t.Errorf("%s: passed is %t\n%s", tc.stages, passed, out)
		}
		for _, want := range []string{tc.row, `(?m)^later$`, `make last +foreground .* ok`} {
			if !regexp.MustCompile(want).Match(out) {
				t.Errorf("%s: the output lacks %s\n%s", tc.stages, want, out)
			}
		}
	}
}
