package main

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"time"
)

// result is what a search found.
type result struct {
	// Invariant is the broken one; empty if none is.
	Invariant string
	States    uint64
	// Depth is the length of the longest path, or of the counterexample in steps of the protocol.
	Depth int
	Trace string
	Took  time.Duration
	// Err is set if the search is incomplete.
	Err error
}

var (
	stored    = regexp.MustCompile(`(?m)^\s*([0-9.e+]+) states, stored`)
	depth     = regexp.MustCompile(`depth reached (\d+)`)
	broken    = regexp.MustCompile(`assertion violated .*0==(\d+)\)`)
	errorsSum = regexp.MustCompile(`errors: (\d+)`)
	traceLine = regexp.MustCompile(`(?m)^ *((?:\d+ [A-Za-z]|FSM|LEADER|CALM).*)$`)
)

// search compiles and runs one search in a directory of its own below tmp.
func search(ctx context.Context, tmp string, i int, c testCase, limit time.Duration) (r result) {
	start := time.Now()
	defer func() { r.Took = time.Since(start) }()
	dir := filepath.Join(tmp, strconv.Itoa(i))
	if err := os.Mkdir(dir, 0o700); err != nil {
		return result{Err: err}
	}
	defer func() { _ = os.RemoveAll(dir) }()
	if err := os.CopyFS(dir, model); err != nil {
		return result{Err: err}
	}
	ctx, cancel := context.WithTimeout(ctx, limit)
	defer cancel()
	command := func(name string, args ...string) (string, error) {
		cmd := exec.CommandContext(ctx, name, args...)
		cmd.Dir = dir
		out, err := cmd.CombinedOutput()
		if errors.Is(ctx.Err(), context.DeadlineExceeded) {
			err = fmt.Errorf("no result within %s", limit)
		}
		return string(out), err
	}
	if out, err := command("spin", append(slices.Clone(c.Flags), "-a", c.File)...); err != nil {
		return result{Err: fmt.Errorf("spin: %w\n%s", err, out)}
	}
	compile := []string{"-w", "-DNOREDUCE", "-DMEMLIM=3000", "-o", "pan", "pan.c"}
	verify := []string{"-E"}
	if c.Kind == kindMutation { // these searches are shorter than an optimized build
		compile, verify = append(compile, "-O0"), append(verify, "-w20")
	} else {
		compile, verify = append(compile, "-O1"), append(verify, "-w24")
	}
	if c.Kind == kindSettles {
		compile = append(compile, "-DNFAIR=3", "-DCOLLAPSE")
		verify = append(verify, "-m900000", "-a", "-f")
	} else {
		compile = append(compile, "-DSAFETY", "-DNOCLAIM", "-DBFS", "-DHC4")
	}
	if out, err := command("gcc", compile...); err != nil {
		return result{Err: fmt.Errorf("gcc: %w\n%s", err, out)}
	}
	out, err := command("./pan", verify...)
	r = judge(out, err)
	if r.Err == nil && r.Invariant != "" {
		replay, _ := command("spin", append(slices.Clone(c.Flags), "-t", c.File)...)
		steps := traceLine.FindAllStringSubmatch(replay, -1)
		lines := make([]string, len(steps))
		for i, s := range steps {
			lines[i] = s[1]
		}
		r.Trace, r.Depth = strings.Join(lines, "\n"), len(lines)
	}
	return r
}

// judge reads pan's report.
func judge(out string, err error) result {
	var r result
	if m := stored.FindStringSubmatch(out); m != nil {
		n, _ := strconv.ParseFloat(m[1], 64)
		r.States = uint64(n)
	}
	if m := depth.FindStringSubmatch(out); m != nil {
		r.Depth, _ = strconv.Atoi(m[1])
	}
	found := errorsSum.FindStringSubmatch(out)
	switch m := broken.FindStringSubmatch(out); {
	case m != nil && m[1] == "21":
		r.Invariant = "retention"
	case m != nil:
		r.Invariant = "I" + m[1]
	case strings.Contains(out, "acceptance cycle"):
		r.Invariant = "liveness"
	case err != nil:
		r.Err = fmt.Errorf("pan: %w\n%s", err, out)
	case found == nil || strings.Contains(out, "Search not completed") ||
		strings.Contains(out, "max search depth too small"):
		r.Err = errors.New("the search is not complete:\n" + out)
	case found[1] != "0":
		r.Err = errors.New("an error without a name:\n" + out)
	}
	return r
}
