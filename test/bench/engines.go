package main

import (
	"context"
	"fmt"
	"net"
	"net/http"
	"net/http/httputil"
	"os"
	"path"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"time"

	"github.com/naradctl/naradctl-plane/test/rig/harness"
	"github.com/naradctl/naradctl-plane/test/rig/must"
	"github.com/naradctl/naradctl-plane/test/stores"
)

// These groups move one shard of an embedded engine under 200 writes a second. They measure the agents' part of the
// pause, which runs from the end of the source's Freeze to the start of the destination's Check.

// engineCase describes how to run one engine.
type engineCase struct {
	name    string
	newHost func(dir string) (stores.Store, error)
	// fill grows the shard, which is in dir.
	fill func(host stores.Store, dir string, mib int) error
	// afterFreeze, if set, changes the shard's files as a part of Freeze.
	afterFreeze func(dir string, mib int) error
}

func embeddedEngine(name string) func(context.Context, *env, *harness.Cluster) {
	return func(ctx context.Context, e *env, _ *harness.Cluster) {
		program := must.Get(stores.BuildEngines(e.dir))
		e.enginePauses(ctx, engineCase{
			name:    name,
			newHost: func(dir string) (stores.Store, error) { return stores.NewEngine(program, name, dir) },
			fill: func(host stores.Store, _ string, mib int) error {
				return must.Get(host.Dial(ctx, dbPartition)).(stores.Shard).AddBallast(ctx, mib)
			},
		})
	}
}

// sqliteCheckpoints adds the checkpoint that the example's driver avoids. Its pages touch most of the file's blocks.
func sqliteCheckpoints(ctx context.Context, e *env, _ *harness.Cluster) {
	e.enginePauses(ctx, engineCase{
		name:        "SQLite with a checkpoint",
		newHost:     func(dir string) (stores.Store, error) { return stores.NewTenants(examples, dir) },
		fill:        func(_ stores.Store, dir string, mib int) error { return stores.FillTenant(ctx, dir, mib) },
		afterFreeze: func(dir string, mib int) error { return stores.CheckpointTenant(ctx, dir, mib*3/2) },
	})
}

// engineFigures are the agents' milliseconds, and the MiB that the source and the destination have read.
type engineFigures [3]float64

func (e *env) enginePauses(ctx context.Context, c engineCase) {
	mib := min(1024, e.sizeMiB)
	var ours, previous [len(engineFigures{})][]float64
	measure := func(binary string, into [][]float64) {
		figures := e.moveShard(ctx, binary, c, mib)
		e.log("%s: %.0f", binary, figures)
		for i, figure := range figures {
			into[i] = append(into[i], figure)
		}
	}
	for range e.runs {
		if binary, ok := e.previousBinary(); ok {
			measure(binary, previous[:])
		}
		measure(e.release, ours[:])
	}
	for i, r := range []struct {
		name, unit string
		goal       goal
	}{
		{"agents' pause", "ms", noSlower},
		{"source reads", "MiB", valueAtMost(float64(mib + mib/8 + 32))},
		{"destination reads", "MiB", valueAtMost(float64(2*mib + 32))},
	} {
		row := againstPrevious(fmt.Sprintf("%s, %s, %d MiB", r.name, c.name, mib), ours[i], previous[i], r.unit, r.goal)
		row.Note += fmt.Sprintf("; range %.0f to %.0f", slices.Min(ours[i]), slices.Max(ours[i]))
		e.add(row)
	}
}

// moveShard moves a new shard once, in a new cluster of a release.
func (e *env) moveShard(ctx context.Context, binary string, c engineCase, mib int) (figures engineFigures) {
	var hook atomic.Pointer[driverHook]
	newHost := func(dir string) (stores.Store, error) {
		return observeDriver(must.Get(c.newHost(dir)), filepath.Join(dir, "proxy.sock"), &hook), nil
	}
	e.withStorePairOf(ctx, binary, newHost, func(p *storePair) {
		dirs := must.Get(filepath.Glob(filepath.Join(p.hostDir(0), "db", "active", "*", "data")))
		must.Do(harness.Check(len(dirs) == 1, "found the shards %q, want one", dirs))
		must.Do(c.fill(p.hosts[0], dirs[0], mib))
		syscall.Sync()
		var marks sync.Map // from a driver call to the figures' counters at its first occurrence
		began := time.Now()
		hook.Store(new(driverHook(func(call string, done bool) error {
			return must.Catch(func() {
				frozen := call == "Freeze" && done
				if _, repeated := marks.Load(call); repeated || !frozen && call != "Check" {
					return
				}
				if frozen && c.afterFreeze != nil {
					must.Do(c.afterFreeze(dirs[0], mib))
				}
				marks.Store(call, engineFigures{milli(time.Since(began)), mibRead(p.Agents[0]), mibRead(p.Agents[1])})
			})
		})))
		p.underLoad(ctx, 5*time.Millisecond, 1, func() { e.timeMove(ctx, p.Cluster, "db", p.Agents[1].Name) })
		from, frozen := marks.Load("Freeze")
		to, checked := marks.Load("Check")
		must.Do(harness.Check(frozen && checked, "the move has not called both Freeze and Check"))
		for i := range figures {
			figures[i] = to.(engineFigures)[i] - from.(engineFigures)[i]
		}
	})
	return figures
}

// mibRead returns how much a process has read from files and sockets, whether or not the data was cached.
func mibRead(p *harness.Process) float64 {
	var bytes float64
	must.Get(fmt.Sscanf(string(must.Get(os.ReadFile(fmt.Sprintf("/proc/%d/io", p.PID())))), "rchar: %f", &bytes))
	return bytes / (1 << 20)
}

// driverHook runs before a driver's call, and again when the call is done. An error fails the call.
type driverHook func(call string, done bool) error

// observedStore is a store whose driver is behind a proxy.
type observedStore struct {
	stores.Store
	socket string
	proxy  *http.Server
}

func observeDriver(s stores.Store, socket string, hook *atomic.Pointer[driverHook]) observedStore {
	notify := func(req *http.Request, done bool) error {
		if h := hook.Load(); h != nil {
			return (*h)(path.Base(req.URL.Path), done)
		}
		return nil
	}
	forward := &httputil.ReverseProxy{
		Rewrite: func(r *httputil.ProxyRequest) { r.Out.URL.Scheme, r.Out.URL.Host = "http", "driver" },
		Transport: &http.Transport{DialContext: func(ctx context.Context, _, _ string) (net.Conn, error) {
			return new(net.Dialer).DialContext(ctx, "unix", strings.TrimPrefix(s.Driver(), "unix:"))
		}},
		ModifyResponse: func(res *http.Response) error { return notify(res.Request, true) },
	}
	proxy := &http.Server{Handler: http.HandlerFunc(func(w http.ResponseWriter, req *http.Request) {
		if err := notify(req, false); err != nil {
			http.Error(w, err.Error(), http.StatusInternalServerError)
			return
		}
		forward.ServeHTTP(w, req)
	})}
	listener := must.Get(net.Listen("unix", socket))
	go func() { _ = proxy.Serve(listener) }() // ends with Stop
	return observedStore{s, socket, proxy}
}

func (s observedStore) Driver() string { return "unix:" + s.socket }

func (s observedStore) Stop() error {
	_ = s.proxy.Close() // the agents have stopped
	return s.Store.Stop()
}
