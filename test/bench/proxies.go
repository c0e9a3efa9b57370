package main

import (
	"context"
	"fmt"
	"os"
	"path/filepath"
	"time"

	"github.com/naradctl/naradctl-plane/test/rig/harness"
	"github.com/naradctl/naradctl-plane/test/rig/must"
	"github.com/naradctl/naradctl-plane/test/stores"
)

const examples = stores.Examples("deploy/stores")

// storePair is a cluster of two agents, between which db/0 moves.
type storePair struct {
	*harness.Cluster
	dir   string
	hosts []stores.Store
	topic uint64
	owner int
}

func (e *env) withStorePair(ctx context.Context, newHost func(dir string) (stores.Store, error), use func(*storePair)) {
	e.withStorePairOf(ctx, e.release, newHost, use)
}

// withStorePairOf is withStorePair for the binary of any release.
func (e *env) withStorePairOf(
	ctx context.Context, binary string, newHost func(dir string) (stores.Store, error), use func(*storePair),
) {
	must.Do(os.Chmod(e.dir, 0o711))
	p := &storePair{dir: filepath.Join(e.dir, "pair")}
	must.Do(os.MkdirAll(p.dir, 0o755))
	defer os.RemoveAll(p.dir)
	for i := range 2 {
		p.hosts = append(p.hosts, must.Get(newHost(p.hostDir(i))))
		defer p.hosts[i].Stop()
	}
	p.Cluster = e.cluster(ctx, harness.Options{Release: binary, Dir: filepath.Join(p.dir, "cluster")}, 0)
	defer p.KillAll()
	for i, host := range p.hosts {
		name := fmt.Sprint("agent-", i)
		must.Get(p.AddAgent(ctx, name, "--stores", "db="+host.Driver(), "--stores-dir", p.hostDir(i)))
		must.Do(harness.Poll(ctx, "the agent has its store", func() error {
			return harness.Check(len(must.Get(p.API.Members(ctx))[name].GetNode().GetStores()) == 1, "it has none")
		}))
		if i == 0 {
			must.Get(p.CLI(ctx, "topic", "create", "db", "--partitions", "1", "--store", "db"))
		}
	}
	must.Do(p.API.AwaitOpen(ctx, "db"))
	p.topic = must.Get(p.API.Assignments(ctx, "db"))[0].GetPartition().GetTopicId()
	use(p)
}

func (p *storePair) hostDir(i int) string { return filepath.Join(p.dir, fmt.Sprint(i)) }

func (p *storePair) move(ctx context.Context) {
	p.owner = 1 - p.owner
	must.Do(ended(ctx, p.Cluster, p.topic, 0, must.Get(p.API.StartMove(ctx, "db", 0, p.Agents[p.owner].Name))))
}

// throughProxy moves a database while 16 clients write through its proxy.
func (e *env) throughProxy(ctx context.Context, kind string) (result stores.ProxyResult) {
	newHost := func(dir string) (stores.Store, error) { return stores.NewBuiltin(kind, dir) }
	e.withStorePair(ctx, newHost, func(p *storePair) {
		proxy, err := stores.StartProxy(ctx, examples, p.Release, kind, "db", filepath.Join(p.dir, "proxy"),
			p.Reach(p.ControllerAddresses()...)...)
		defer proxy.Stop()
		must.Do(err)
		result = must.Get(proxy.UnderLoad(ctx, 16, func(more func() error) {
			for i := range e.moves {
				e.log("%s: move %d of %d", kind, i+1, e.moves)
				must.Do(more())
				p.move(ctx)
			}
			must.Do(more())
		}))
	})
	return result
}

func throughPgBouncer(ctx context.Context, e *env, _ *harness.Cluster) {
	r := e.throughProxy(ctx, "postgresql")
	e.add(row("PgBouncer: failed or lost", float64(r.Failed+r.Lost), "transactions", valueAtMost(0),
		fmt.Sprintf("of %d by pgbench -c 16 in %d moves; balances consistent, pg_amcheck clean",
			r.Acknowledged, e.moves)))
}

func throughHAProxy(ctx context.Context, e *env, _ *harness.Cluster) {
	r := e.throughProxy(ctx, "redis")
	e.add(row("HAProxy: lost", float64(r.Lost), "writes", valueAtMost(0),
		fmt.Sprintf("of %d by 16 clients in %d moves", r.Acknowledged, e.moves)))
	e.add(row("HAProxy: refused or failed", float64(r.Failed), "errors", valueAtMost(0), "connections and commands"))
	e.add(row("HAProxy: reconnects", float64(r.Reconnects)/float64(e.moves), "per move", valueAtMost(1),
		"of the client with the most"))
}

func sqlitePauses(ctx context.Context, e *env, _ *harness.Cluster) {
	mib := min(1024, e.sizeMiB)
	small, large := e.tenantPauses(ctx, 10), e.tenantPauses(ctx, mib)
	note := fmt.Sprintf("max %.0f, %d moves under 50 writes/s; against 10 MiB, max %.0f",
		milli(harness.Quantile(large, 1)), len(large), milli(harness.Quantile(small, 1)))
	e.add(compared(fmt.Sprintf("downtime p50, SQLite, %d MiB", mib),
		milli(harness.Quantile(large, 0.5)), milli(harness.Quantile(small, 0.5)), "ms", ratioAtMost(2), note))
}

func (e *env) tenantPauses(ctx context.Context, mib int) (pauses []time.Duration) {
	e.log("SQLite, %d MiB", mib)
	newHost := func(dir string) (stores.Store, error) { return stores.NewTenants(examples, dir) }
	e.withStorePair(ctx, newHost, func(p *storePair) {
		files := must.Get(filepath.Glob(filepath.Join(p.hostDir(0), "db", "active", "*", "*", "notes.db")))
		must.Do(harness.Check(len(files) == 1, "found the databases %q, want one", files))
		must.Do(stores.FillTenant(ctx, filepath.Dir(files[0]), mib))
		pauses = p.underLoad(ctx, 20*time.Millisecond, e.dbMoves, func() { p.move(ctx) })
	})
	return pauses
}

// underLoad calls move repeatedly while a client writes once per pace, and returns the client's pauses. No write may be
// lost.
func (p *storePair) underLoad(ctx context.Context, pace time.Duration, moves int, move func()) []time.Duration {
	load := stores.NewLoad(pace, dbPartition)
	writing, stop := context.WithCancel(ctx)
	defer stop()
	for _, host := range p.hosts {
		load.Add(writing, host)
	}
	for range moves {
		must.Do(load.More(ctx, 50))
		move()
	}
	must.Do(load.More(ctx, 10))
	stop()
	load.Wait()
	lost := must.Get(load.Lost(ctx))
	must.Do(harness.Check(len(lost) == 0, "acknowledged writes are lost: %v", lost))
	return load.Pauses()
}
