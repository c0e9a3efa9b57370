// Command planted shows that the simulation detects bugs. It builds the simulation with each patch in this directory,
// using go test -overlay, and reports the first seed that catches it.
//
// A patch is a one-line description of the bug followed by a unified diff. It is applied to copies of the sources. If
// the line "Scenario: NAME" precedes the diff, only that scenario runs: incidents, stalls or lasting.
package main

import (
	"bytes"
	"encoding/json"
	"errors"
	"flag"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strconv"
	"strings"
	"time"
)

func main() {
	seeds := flag.Int("seeds", 1000, "maximum number of seeds per bug")
	only := flag.String("only", "", "comma-separated names of the patches to run (default all)")
	flag.Parse()
	if err := run(*seeds, *only); err != nil {
		fmt.Fprintln(os.Stderr, err)
		os.Exit(1)
	}
}

func run(seeds int, only string) error {
	root, err := filepath.Abs(".")
	if err != nil {
		return err
	}
	patches, err := filepath.Glob("test/sim/planted/*.patch")
	if err != nil {
		return err
	}
	if only != "" {
		patches = nil
		for n := range strings.SplitSeq(only, ",") {
			patches = append(patches, "test/sim/planted/"+n+".patch")
		}
	}
	tmp, err := os.MkdirTemp("", "planted")
	if err != nil {
		return err
	}
	defer func() { _ = os.RemoveAll(tmp) }()
	fmt.Printf("%-34s %-10s %-12s %-8s %s\n", "bug", "caught", "invariant", "time", "description")
	caught := 0
	for _, p := range patches {
		start := time.Now()
		what, seed, invariant, err := plant(root, tmp, p, seeds)
		if err != nil {
			return fmt.Errorf("%s: %w", p, err)
		}
		after := "no"
		if seed > 0 {
			caught++
			after = "seed " + strconv.Itoa(seed)
		}
		fmt.Printf("%-34s %-10s %-12s %-8s %s\n",
			name(p), after, invariant, time.Since(start).Round(time.Second/10), what)
	}
	fmt.Printf("planted: caught=%d of=%d\n", caught, len(patches))
	if caught < len(patches) || len(patches) == 0 {
		return errors.New("a planted bug was not caught")
	}
	return nil
}

func name(patch string) string { return strings.TrimSuffix(filepath.Base(patch), ".patch") }

var verdict = regexp.MustCompile(`seed (\d+) at commit \S+ (?:(\S+) violated|two runs)`)

// plant builds and runs the simulation with one bug. seed is zero when it was not caught.
func plant(root, tmp, patch string, seeds int) (what string, seed int, invariant string, err error) {
	text, err := os.ReadFile(patch)
	if err != nil {
		return "", 0, "", err
	}
	what, diff, _ := strings.Cut(string(text), "\n")
	files, err := patchFiles(root, diff)
	if err != nil {
		return what, 0, "", err
	}
	replace := map[string]string{}
	for file, bad := range files {
		to := filepath.Join(tmp, fmt.Sprintf("%s-%d.go", name(patch), len(replace)))
		if err := os.WriteFile(to, []byte(bad), 0o600); err != nil {
			return what, 0, "", err
		}
		replace[file] = to
	}
	overlay, binary := filepath.Join(tmp, "overlay.json"), filepath.Join(tmp, "sim.test")
	b, err := json.Marshal(map[string]any{"Replace": replace})
	if err == nil {
		err = os.WriteFile(overlay, b, 0o600)
	}
	if err != nil {
		return what, 0, "", err
	}
	build := exec.Command("go", "test", "-vet=off", "-ldflags=-w", "-overlay", overlay, "-c", "-o", binary,
		"./test/sim")
	build.Env = append(os.Environ(), "CGO_ENABLED=0") // links in half the time
	if out, err := build.CombinedOutput(); err != nil {
		return what, 0, "", fmt.Errorf("build: %w\n%s", err, out)
	}
	test := exec.Command(binary, "-test.run", "HoldInSimulation", "-sim.n", strconv.Itoa(seeds),
		"-sim.once", "-sim.stop")
	header, _, _ := strings.Cut(diff, "\n")
	if scenario, ok := strings.CutPrefix(header, "Scenario: "); ok {
		test.Args = append(test.Args, "-sim."+scenario)
	}
	test.Dir = filepath.Join(root, "test/sim")
	out, err := test.CombinedOutput()
	m := verdict.FindSubmatch(out)
	switch {
	case m != nil:
		seed, _ = strconv.Atoi(string(m[1]))
		return what, seed, string(m[2]), nil
	case err != nil:
		return what, 0, "", fmt.Errorf("the simulation ended without a verdict: %w\n%s",
			err, bytes.TrimSpace(out[max(0, len(out)-2000):]))
	}
	return what, 0, "", nil
}

// patchFiles returns the patched text of each file that a diff changes, by its path under root.
func patchFiles(root, diff string) (map[string]string, error) {
	files := map[string]string{}
	for _, part := range strings.Split("\n"+diff, "\n--- a/")[1:] {
		file, hunks, _ := strings.Cut(part, "\n")
		hunks, _, _ = strings.Cut(hunks, "\ndiff --git ") // the next file's header
		path := filepath.Join(root, file)
		b, err := os.ReadFile(path)
		if err != nil {
			return nil, err
		}
		if files[path], err = apply(string(b), hunks); err != nil {
			return nil, fmt.Errorf("%s: %w", file, err)
		}
	}
	return files, nil
}

// apply replaces each hunk's old lines with its new ones. The old lines must occur exactly once.
func apply(text, hunks string) (string, error) {
	for _, h := range strings.Split("\n"+hunks, "\n@@ ")[1:] {
		_, body, _ := strings.Cut(h, "\n")
		var before, after []string
		for _, l := range strings.Split(strings.TrimSuffix(body, "\n"), "\n") {
			kind, line := byte(' '), ""
			if l != "" {
				kind, line = l[0], l[1:]
			}
			if kind != '+' {
				before = append(before, line)
			}
			if kind != '-' {
				after = append(after, line)
			}
		}
		was := strings.Join(before, "\n")
		if n := strings.Count(text, was); n != 1 {
			return "", fmt.Errorf("the patch does not apply: its old lines occur %d times", n)
		}
		text = strings.Replace(text, was, strings.Join(after, "\n"), 1)
	}
	return text, nil
}
