package main

import (
	"context"
	"os"
	"path/filepath"
	"syscall"

	"github.com/naradctl/naradctl-plane/test/rig/harness"
	"github.com/naradctl/naradctl-plane/test/rig/must"
)

// A comparison with the previous release only guards against a regression. These are its goals for times and for rates.
var (
	noSlower    = ratioAtMost(1.2)
	noLowerRate = ratioAtLeast(0.85)
)

// previousBinary returns the absolute path of the previous release's binary, and whether it exists.
func (e *env) previousBinary() (string, bool) {
	_, err := os.Stat(e.previous)
	return must.Get(filepath.Abs(e.previous)), err == nil
}

// alternate calls measure with fresh clusters of the previous release, if its binary exists, and of the current one.
func (e *env) alternate(ctx context.Context, agents int, measure func(c *harness.Cluster, current bool)) {
	run := func(binary string, current bool) {
		e.log("measuring %s", filepath.Base(binary))
		// The directories stay until the group ends, because deleting one would slow down the next run.
		c := e.cluster(ctx, harness.Options{Release: binary, Dir: must.Get(os.MkdirTemp(e.dir, "cluster"))}, agents)
		measure(c, current)
		c.KillAll()
		syscall.Sync()
	}
	for range e.runs {
		if binary, ok := e.previousBinary(); ok {
			run(binary, false)
		}
		run(e.release, true)
	}
}

// againstPrevious compares medians with those of the previous release.
func againstPrevious(name string, ours, previous []float64, unit string, g goal) Row {
	return against(name, ours, previous, unit, g, "the previous release (see -previous)",
		"against the previous release")
}
