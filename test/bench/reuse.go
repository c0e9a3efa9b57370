package main

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"io"
	mathrand "math/rand/v2"
	"os"
	"os/exec"
	"path/filepath"
	"time"

	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/naradctl/naradctl-plane/internal/backoff"
	"github.com/naradctl/naradctl-plane/internal/cluster"
	planev1 "github.com/naradctl/naradctl-plane/proto/naradplane/v1"
	"github.com/naradctl/naradctl-plane/test/rig/harness"
	"github.com/naradctl/naradctl-plane/test/rig/must"
)

// reusable is the topic "copied", with one partition of random data on agent-1.
type reusable struct {
	*harness.Cluster
	// dir returns the partition's directory while agent-2 owns it, and change changes 1 % of the data there.
	dir    func() string
	change func()
}

// eachReusable measures a log and a directory, with TLS across the link.
func (e *env) eachReusable(ctx context.Context, what string, measure func(name string, r reusable)) {
	e.eachRTT(what, []time.Duration{20 * time.Millisecond}, func(string) {
		opts := e.withTLS(e.acrossLink())
		for _, kind := range []struct {
			name   string
			create func(context.Context, harness.Options) reusable
		}{{"log", e.reusableLog}, {"directory", e.reusableDirectory}} {
			r := kind.create(ctx, opts)
			measure(fmt.Sprintf("%s, %s of %d MB", what, kind.name, e.remoteMB), r)
			r.KillAll()
		}
	})
}

func (e *env) reusableLog(ctx context.Context, opts harness.Options) reusable {
	mib := e.remoteMB * 1e6 >> 20
	c, topicID := e.filled(ctx, opts, 1, mib)
	return reusable{
		Cluster: c,
		dir:     func() string { return c.Agents[1].Partition(topicID, 0) },
		change:  func() { fill(ctx, c, harness.NewLedger(), "copied", (mib+50)/100) },
	}
}

// reusableDirectory has one file, whose pages change at random like those of a database.
func (e *env) reusableDirectory(ctx context.Context, opts harness.Options) reusable {
	const page = 8 << 10
	c, size := e.fileCluster(ctx, opts), int64(e.remoteMB)*1e6
	first := must.Get(os.MkdirTemp(e.dir, "table-"))
	table := must.Get(os.Create(filepath.Join(first, "table")))
	must.Get(io.CopyN(table, rand.Reader, size))
	must.Do(table.Close())
	adoptFiles(ctx, c, "copied", first)
	dir := func() string {
		found := must.Get(filepath.Glob(filepath.Join(c.Agents[1].DataDir, "stores/files/active/*/data")))
		must.Do(harness.Check(len(found) == 1, "agent-2 has the directories %q", found))
		return found[0]
	}
	change := func() {
		table := must.Get(os.OpenFile(filepath.Join(dir(), "table"), os.O_WRONLY, 0))
		for range size / page / 100 {
			must.Get(io.CopyN(io.NewOffsetWriter(table, mathrand.N(size/page)*page), rand.Reader, page))
		}
		must.Do(table.Close())
	}
	return reusable{c, dir, change}
}

// carriedBy returns the megabytes that cross the link during fn, in both directions and with their packets' headers.
func (e *env) carriedBy(fn func()) float64 {
	before := e.link.Carried()
	fn()
	return float64(e.link.Carried()-before) / 1e6
}

// moveAndAudit moves a topic's first partition, and waits for the audit so that its cost belongs to this move.
func (e *env) moveAndAudit(ctx context.Context, c *harness.Cluster, topic, to string) *planev1.MoveRecord {
	_, moved := e.timeMove(ctx, c, topic, to)
	must.Do(harness.Poll(ctx, "the audit has passed", func() error {
		for _, m := range must.Get(c.API.Moves(ctx, true)).GetHistory() {
			if m.GetMoveId() == moved.GetMoveId() && m.GetAudit().GetState() == planev1.AuditState_AUDIT_STATE_PASSED {
				return nil
			}
		}
		return errors.New("it has not")
	}))
	return moved
}

// movesBack compares the bytes of a move back with those of rsync onto the same old data.
func movesBack(ctx context.Context, e *env, _ *harness.Cluster) {
	e.eachReusable(ctx, "bytes of a move back with 1 % changed", func(name string, r reusable) {
		must.Do(r.API.UpdateSettings(ctx, &planev1.Settings{ReclaimAfter: durationpb.New(time.Hour)}))
		e.moveAndAudit(ctx, r.Cluster, "copied", "agent-2")
		mirror := must.Get(os.MkdirTemp(e.dir, "mirror-"))
		defer os.RemoveAll(mirror)
		must.Do(exec.CommandContext(ctx, "cp", "-a", r.dir()+"/.", mirror).Run())
		backoff.Sleep(ctx, time.Second) // rsync skips a file whose time has changed by less
		r.change()
		var rsynced []float64
		if _, err := exec.LookPath("rsync"); err == nil {
			daemon := linkPlacement()
			defer serveRsync(ctx, r.Dir, daemon.Listen, r.dir())()
			pull := func() { timeScript(ctx, "rsync -a rsync://"+daemon.Advertise+`/from/ "$0"`, mirror) }
			rsynced = append(rsynced, e.carriedBy(pull))
		}
		sent := e.carriedBy(func() { e.moveAndAudit(ctx, r.Cluster, "copied", "agent-1") })
		e.add(compared(name, sent, float64(e.remoteMB), "MB", ratioAtMost(0.05), "against the partition's size"),
			against(name+", rsync", []float64{sent}, rsynced, "MB", ratioAtMost(1.5), "rsync is not installed",
				"against rsync -a from its daemon, without encryption"))
	})
}

// cutMoves cuts the destination off at 80 % of a move, and starts the move again if the planner has cancelled it. The
// destination is also suspended, because it reaches the controllers without the link.
func cutMoves(ctx context.Context, e *env, _ *harness.Cluster) {
	what := fmt.Sprintf("bytes after a cut of %s at 80 %%", e.cutFor)
	e.eachReusable(ctx, what, func(name string, r reusable) {
		after := durationpb.New(cluster.DefaultSettings().ReclaimAfter)
		must.Do(r.API.UpdateSettings(ctx, &planev1.Settings{ReclaimAfter: after}))
		must.Do(e.link.SetRate(200e6))
		cutAt := e.link.Carried() + uint64(e.remoteMB)*1e6*8/10
		must.Get(r.API.StartMove(ctx, "copied", 0, "agent-2"))
		for deadline := time.Now().Add(e.moveTimeout); e.link.Carried() < cutAt; {
			must.Do(harness.Check(backoff.Sleep(ctx, time.Millisecond) && time.Now().Before(deadline),
				"the move has not reached 80 %%"))
		}
		e.link.SetCut(true)
		must.Do(e.link.SetRate(0))
		resume := must.Get(r.Agents[1].Suspend())
		backoff.Sleep(ctx, e.cutFor)
		sent := e.carriedBy(func() {
			e.link.SetCut(false)
			must.Do(resume())
			must.Do(harness.Poll(ctx, "agent-2 serves the partition", func() error {
				a := must.Get(r.API.Assignments(ctx, "copied"))[0]
				if a.GetOwner() != "agent-2" && a.GetTarget() == "" {
					_, err := r.API.StartMove(ctx, "copied", 0, "agent-2") // refused until that node is alive
					return errors.Join(errors.New("the move was cancelled"), err)
				}
				return harness.Check(a.GetOwner() == "agent-2" && a.GetOpened(), "it is %v", a)
			}))
		})
		e.add(compared(name, sent, float64(e.remoteMB), "MB", ratioAtMost(0.25), "against the partition's size"))
	})
}
