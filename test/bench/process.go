package main

import (
	"context"
	"fmt"
	"io"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"sync"
	"time"

	"github.com/naradctl/naradctl-plane/internal/backoff"
	"github.com/naradctl/naradctl-plane/test/rig/harness"
	"github.com/naradctl/naradctl-plane/test/rig/must"
)

// cpuTime returns the total CPU time of a cluster's daemons.
func cpuTime(c *harness.Cluster) time.Duration { return cpuOf(slices.Concat(c.Agents, c.Controllers)) }

// cpuOf returns the total CPU time of the processes that are still running.
func cpuOf(ps []*harness.Process) time.Duration {
	const hz = 100 // clock ticks per second in /proc
	var ticks int64
	for _, p := range ps {
		b, err := os.ReadFile(fmt.Sprintf("/proc/%d/stat", p.PID()))
		if err != nil {
			continue
		}
		// Fields 14 and 15, counted after the command's name, which may hold spaces.
		_, rest, _ := strings.Cut(string(b), ") ")
		f := strings.Fields(rest)
		if len(f) < 13 {
			continue
		}
		for _, s := range f[11:13] {
			n, _ := strconv.ParseInt(s, 10, 64)
			ticks += n
		}
	}
	return time.Duration(ticks) * time.Second / hz
}

// profile collects CPU and heap profiles of daemons until stop is called, and a trace of the first second. It does
// nothing without -profiles.
func (e *env) profile(ctx context.Context, name string, ps ...*harness.Process) (stop func()) {
	if e.profiles == "" {
		return func() {}
	}
	ctx, cancel := context.WithCancel(ctx)
	var wg sync.WaitGroup
	for _, p := range ps {
		if p.Debug == "" {
			continue // not a daemon of the product
		}
		wg.Go(func() { e.fetchProfile(ctx, fmt.Sprintf("%s-%s.trace", name, p.Name), p, "trace?seconds=1") })
		wg.Go(func() {
			// The first profile is completed even after stop, so that a short measurement has one.
			for i, until := 0, context.WithoutCancel(ctx); until.Err() == nil; i, until = i+1, ctx {
				e.fetchProfile(until, fmt.Sprintf("%s-%s-%d.cpu", name, p.Name, i), p, "profile?seconds=2")
			}
			e.fetchProfile(context.WithoutCancel(ctx), fmt.Sprintf("%s-%s.heap", name, p.Name), p, "heap?gc=1")
		})
	}
	return func() {
		cancel()
		wg.Wait()
	}
}

func (e *env) fetchProfile(ctx context.Context, file string, p *harness.Process, what string) {
	if err := fetch(ctx, filepath.Join(e.profiles, file), "http://"+p.Debug+"/debug/pprof/"+what); err != nil &&
		ctx.Err() == nil {
		e.log("profile of %s: %v", p.Name, err)
		backoff.Sleep(ctx, time.Second)
	}
}

func fetch(ctx context.Context, path, url string) error {
	req, err := http.NewRequestWithContext(ctx, http.MethodGet, url, nil)
	if err != nil {
		return err
	}
	resp, err := http.DefaultClient.Do(req)
	if err != nil {
		return err
	}
	defer resp.Body.Close()
	b, err := io.ReadAll(resp.Body)
	if err == nil && resp.StatusCode != http.StatusOK {
		err = fmt.Errorf("%s: %s", resp.Status, b)
	}
	if err != nil {
		return err
	}
	return os.WriteFile(path, b, 0o600)
}

// resetPeakMemory resets a process's peak resident size.
func resetPeakMemory(pid int) {
	const peak = "5" // proc(5), /proc/pid/clear_refs
	must.Do(os.WriteFile(fmt.Sprintf("/proc/%d/clear_refs", pid), []byte(peak), 0))
}
