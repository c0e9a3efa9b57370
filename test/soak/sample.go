package main

import (
	"bytes"
	"compress/gzip"
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"net/http"
	"os"
	"path/filepath"
	"regexp"
	"strconv"
	"strings"

	"github.com/naradctl/naradctl-plane/test/rig/harness"
	"github.com/naradctl/naradctl-plane/test/rig/must"
)

// sample measures the permanent daemons, and saves their profiles in the named directory of the run.
func (s *soak) sample(ctx context.Context, profiles string) (out sample) {
	ctx, cancel := context.WithTimeout(ctx, stepTimeout)
	defer cancel()
	dir := filepath.Join(s.Dir, profiles)
	must.Do(os.MkdirAll(dir, 0o755))
	for role, daemons := range [roles][]*harness.Process{controllers: s.Controllers, agents: s.Agents} {
		for _, p := range daemons {
			for resource, value := range measure(ctx, p, dir) {
				out[role][resource] += value
			}
		}
	}
	return out
}

func measure(ctx context.Context, p *harness.Process, profiles string) (u usage) {
	must.Do(harness.Check(p.Running(), "%s has exited: %v", p.Name, p.Err()))
	proc := fmt.Sprintf("/proc/%d/", p.PID())
	pprof(ctx, p, "heap?gc=1") // a sync.Pool keeps its buffers through one garbage collection
	compressed := bytes.NewReader(profile(ctx, p, "heap", "gc=1", profiles))
	heap := must.Get(io.ReadAll(must.Get(gzip.NewReader(compressed))))
	u[heapKiB] = must.Get(liveHeap(heap, memtable)) >> 10
	u[steadyKiB] = must.Get(liveHeap(heap, bounded)) >> 10
	u[anonymousKiB] = must.Get(numberAfter(string(must.Get(os.ReadFile(proc+"status"))), "RssAnon:"))
	stacks := profile(ctx, p, "goroutine", "debug=1", profiles)
	u[goroutines] = must.Get(numberAfter(string(stacks), "goroutine profile: total"))
	u[descriptors] = int64(len(must.Get(os.ReadDir(proc + "fd"))))
	must.Do(measureDisk(p.DataDir, &u))
	return u
}

// profile returns a profile, and saves it in dir.
func profile(ctx context.Context, p *harness.Process, kind, query, dir string) []byte {
	data := pprof(ctx, p, kind+"?"+query)
	must.Do(os.WriteFile(filepath.Join(dir, p.Name+"."+kind), data, 0o600))
	return data
}

func pprof(ctx context.Context, p *harness.Process, path string) []byte {
	url := "http://" + p.Debug + "/debug/pprof/" + path
	res := must.Get(http.DefaultClient.Do(must.Get(http.NewRequestWithContext(ctx, http.MethodGet, url, nil))))
	defer res.Body.Close()
	must.Do(harness.Check(res.StatusCode == http.StatusOK, "%s answers %s", url, res.Status))
	return must.Get(io.ReadAll(res.Body))
}

func numberAfter(text, label string) (int64, error) {
	_, rest, _ := strings.Cut(text, label)
	for field := range strings.FieldsSeq(rest) {
		return strconv.ParseInt(field, 10, 64)
	}
	return 0, fmt.Errorf("no number follows %q", label)
}

// rotated matches write-ahead logs and backups, whose sizes change in large steps.
var rotated = regexp.MustCompile(`/agentdb/\d+\.log$|\.wal$|/controller-backups/`)

// measureDisk sets the usage of a data directory, which may be changing.
func measureDisk(dir string, u *usage) error {
	var total, state int64
	err := filepath.Walk(dir, func(path string, info fs.FileInfo, err error) error {
		if errors.Is(err, fs.ErrNotExist) {
			return nil
		}
		if err != nil {
			return err
		}
		u[files]++
		total += info.Size()
		if !rotated.MatchString(path) {
			state += info.Size()
		}
		return nil
	})
	u[diskKiB], u[stateKiB] = total>>10, state>>10
	return err
}
