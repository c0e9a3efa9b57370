package main

import (
	"context"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"time"

	"github.com/naradctl/naradctl-plane/test/rig/harness"
	"github.com/naradctl/naradctl-plane/test/rig/must"
	"github.com/naradctl/naradctl-plane/test/stores"
)

// withListener runs a database of the given kind behind the built-in proxy.
func (e *env) withListener(ctx context.Context, kind string, use func(*storePair, *stores.Listener)) {
	newHost := func(dir string) (stores.Store, error) { return stores.NewBuiltin(kind, dir) }
	e.withStorePair(ctx, newHost, func(p *storePair) {
		proxy, err := stores.StartListener(ctx, p.Release, kind, dbPartition, filepath.Join(p.dir, "proxy"),
			p.Reach(p.ControllerAddresses()...)...)
		defer proxy.Stop()
		must.Do(err)
		use(p, proxy)
	})
}

// movesBehindListener measures what a client that knows only the proxy's address sees of moves.
func movesBehindListener(ctx context.Context, e *env, _ *harness.Cluster) {
	for _, kind := range []string{"postgresql", "redis"} {
		e.withListener(ctx, kind, func(p *storePair, proxy *stores.Listener) {
			load := stores.NewLoad(5*time.Millisecond, dbPartition)
			writing, stop := context.WithCancel(ctx)
			defer stop()
			load.Add(writing, proxy)
			var excess []float64
			for i := range e.moves {
				e.log("%s: move %d of %d", kind, i+1, e.moves)
				must.Do(load.More(ctx, 20))
				load.TakeLongestGap()
				p.move(ctx)
				must.Do(load.More(ctx, 20))
				moves := stats(ctx, p.Cluster, "db")
				excess = append(excess, milli(load.TakeLongestGap()-moves[len(moves)-1].GetDowntime().AsDuration()))
			}
			stop()
			load.Wait()
			_, acknowledged := load.Acknowledged()
			e.add(row("proxy, "+kind+": lost", float64(len(must.Get(load.Lost(ctx)))), "writes", valueAtMost(0),
				fmt.Sprintf("of %d in %d moves", acknowledged, e.moves)))
			e.add(row("proxy, "+kind+": longest gap beyond the downtime", slices.Max(excess), "ms", valueAtMost(300),
				fmt.Sprintf("median %.0f", median(excess))))
		})
	}
}

// listenerThroughput alternates between the built-in proxy and HAProxy. pgbench only reads, so that the disk does not
// hide the proxies' costs.
func listenerThroughput(ctx context.Context, e *env, _ *harness.Cluster) {
	e.withListener(ctx, "postgresql", func(p *storePair, proxy *stores.Listener) {
		rival, stop := startHAProxy(ctx, filepath.Join(p.dir, "haproxy"), p.hosts[0].(*stores.Builtin))
		defer stop()
		must.Get(proxy.Pgbench(ctx, dbPartition, "-i"))
		for _, clients := range []int{1, 16} {
			args := []string{"-n", "-S", "-c", fmt.Sprint(clients), "-T", fmt.Sprint(max(int(e.round.Seconds()), 1))}
			var ours, theirs []float64
			for range e.runs {
				ours = append(ours, must.Get(proxy.Pgbench(ctx, dbPartition, args...)))
				if rival != nil {
					theirs = append(theirs, must.Get(rival.Pgbench(ctx, dbPartition, args...)))
				}
			}
			e.log("%.0f, HAProxy %.0f", ours, theirs)
			e.add(against(fmt.Sprintf("proxy, pgbench -S -c %d", clients), ours, theirs, "tx/s", ratioAtLeast(0.95),
				"HAProxy, which is not installed", "against HAProxy"))
		}
	})
}

// startHAProxy returns a host whose address leads to a server through HAProxy, or nil if that is not installed.
func startHAProxy(ctx context.Context, dir string, server *stores.Builtin) (_ *stores.Builtin, stop func()) {
	binary, err := exec.LookPath("haproxy")
	if err != nil {
		return nil, func() {}
	}
	host, config := must.Get(stores.NewBuiltin(server.Kind, dir)), filepath.Join(dir, "haproxy.cfg")
	must.Do(os.WriteFile(config, fmt.Appendf(nil, "listen db\n mode tcp\n timeout connect 5s\n timeout client 1h\n"+
		" timeout server 1h\n bind %s\n server owner %s\n", host.Address(dbPartition), server.Address(dbPartition)),
		0o644))
	process := &harness.Process{
		Name: "haproxy", Binary: binary, Args: []string{"-db", "-f", config}, LogPath: filepath.Join(dir, "log"),
	}
	must.Do(process.Start())
	err = harness.Poll(ctx, "HAProxy serves", func() error {
		conn, err := host.Dial(ctx, dbPartition)
		if err != nil {
			return err
		}
		return conn.Close()
	})
	if stop = func() { _ = process.Kill() }; err != nil {
		stop()
	}
	must.Do(err)
	return host, stop
}
