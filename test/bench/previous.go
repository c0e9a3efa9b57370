package main

import (
	"context"
	"os"
	"path/filepath"
	"syscall"

	"github.com/naradctl/naradctl-plane/test/rig/harness"
	"github.com/naradctl/naradctl-plane/test/rig/must"
)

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
		if _, err := os.Stat(e.previous); err == nil {
			run(must.Get(filepath.Abs(e.previous)), false)
		}
		run(e.release, true)
	}
}

// againstPrevious compares medians with those of the previous release.
func againstPrevious(name string, ours, previous []float64, unit string, g goal) Row {
	return against(name, ours, previous, unit, g, "the previous release (see -previous)",
		"against the previous release")
}
