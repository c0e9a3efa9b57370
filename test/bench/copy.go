package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/naradctl/naradctl-plane/test/rig/harness"
	"github.com/naradctl/naradctl-plane/test/rig/must"
)

// copies measures the throughput of whole moves, including syncs, verification and the flip.
func copies(ctx context.Context, e *env, _ *harness.Cluster) {
	plain, bareRate := e.copyOnce(ctx, harness.Options{}, 1)
	eight, bareEight := e.copyOnce(ctx, harness.Options{}, 8)
	e.add(compared(fmt.Sprintf("copy of one partition of %d MiB", e.sizeMiB), plain, bareRate, "MB/s",
		ratioAtLeast(0.9), "against a bare loop: read, one loopback TCP connection, write, sync"),
		compared(fmt.Sprintf("copy of 8 partitions at once, %d MiB in all", e.sizeMiB), eight, bareEight, "MB/s",
			ratioAtLeast(0.9), "against 8 such loops at once"))
	secured, _ := e.copyOnce(ctx, e.withTLS(harness.Options{}), 1)
	e.add(compared(fmt.Sprintf("copy of one partition of %d MiB with TLS", e.sizeMiB), secured, plain, "MB/s", reported,
		"against the same without"))
}

// copyOnce moves n partitions of e.sizeMiB in total back and forth. It returns the median MB/s of the moves and of the
// bare loop.
func (e *env) copyOnce(ctx context.Context, opts harness.Options, n int) (moved, limit float64) {
	c, topicID := e.filled(ctx, opts, n, e.sizeMiB)
	defer c.KillAll()
	return e.against(ctx, c, topicID, n, func(files [][]string) float64 { return bare(ctx, e.dir, files) })
}

// against moves all partitions of "copied" back and forth, and runs the baseline other on the same files before each
// move. It returns the median MB/s of both.
func (e *env) against(
	ctx context.Context, c *harness.Cluster, topicID uint64, n int, other func(files [][]string) float64,
) (moved, rival float64) {
	var ours, theirs []float64
	owner, next := "agent-1", "agent-2"
	for range e.runs {
		files := segments(c.Process(owner), topicID, n)
		evictAll(files)
		t := other(files)
		evictAll(files)
		m := e.moveAll(ctx, c, "copied", topicID, n)
		e.log("%d partitions: %.0f MB/s, against %.0f MB/s", n, m/1e6, t/1e6)
		ours, theirs = append(ours, m/1e6), append(theirs, t/1e6)
		owner, next = next, owner
	}
	return median(ours), median(theirs)
}

// filled runs a cluster of two agents, the first of which owns the n partitions of "copied".
func (e *env) filled(ctx context.Context, opts harness.Options, n, mib int) (*harness.Cluster, uint64) {
	opts.Dir = filepath.Join(e.dir, fmt.Sprintf("cluster-%d-%d", n, time.Now().UnixNano()))
	c := e.cluster(ctx, opts, 1)
	t := must.Get(c.API.CreateTopic(ctx, "copied", uint32(n)))
	fill(ctx, c, harness.NewLedger(), "copied", mib)
	must.Get(c.AddAgent(ctx, "agent-2"))
	return c, t.GetTopicId()
}

// fill writes mib MiB of random data to a topic and waits until the owners have appended them.
func fill(ctx context.Context, c *harness.Cluster, ledger *harness.Ledger, topic string, mib int) {
	var direct []string // listen addresses, which bypass the delayed link
	for _, agent := range c.Agents {
		direct = append(direct, agent.Listen)
	}
	load := c.NewLoad(ledger, direct)
	const producers, value = 4, 4096
	for range producers {
		load.Produce(ctx, harness.Producer{
			Topic: topic, Batch: 200, Size: value, Records: uint64(mib<<20) / value / producers, Patient: true,
			Random: true,
		})
	}
	load.WaitProducers()
	if t := ledger.Tally(); len(t.ProduceFailed) > 0 {
		must.Do(fmt.Errorf("produce: %s", t.ProduceFailed[0]))
	}
	must.Do(harness.Poll(ctx, "the ingress queues are empty", func() error { return c.API.QueuesEmpty(ctx) }))
}

// segments lists the files of each partition at an agent.
func segments(agent *harness.Process, topicID uint64, n int) [][]string {
	out := make([][]string, n)
	for i := range out {
		// The pattern is well-formed.
		out[i], _ = filepath.Glob(filepath.Join(agent.Partition(topicID, uint32(i)), "*.log"))
	}
	return out
}

func evictAll(streams [][]string) {
	for _, files := range streams {
		evict(files)
	}
}

// moveAll moves all partitions of a topic to the other agent concurrently. It returns the rate from the first target to
// the last flip.
func (e *env) moveAll(ctx context.Context, c *harness.Cluster, topic string, topicID uint64, n int) float64 {
	defer e.profile(ctx, fmt.Sprintf("copy-%d", n), c.Agents...)()
	moves := make([]uint64, n)
	g, gctx := errgroup.WithContext(ctx)
	for i := range n {
		g.Go(func() error {
			move, err := start(gctx, c, topic, uint32(i), "agent-1", "agent-2")
			moves[i] = move
			if err != nil {
				return err
			}
			return ended(gctx, c, topicID, uint32(i), move)
		})
	}
	must.Do(g.Wait())
	got := must.Get(c.API.Moves(ctx, true))
	var first, last time.Time
	var bytes uint64
	for _, r := range got.GetHistory() {
		for i, move := range moves {
			if r.GetMoveId() != move || r.GetPartition().GetIndex() != uint32(i) {
				continue
			}
			began, end := r.GetStartedAt().AsTime(), r.GetEndedAt().AsTime()
			if first.IsZero() || began.Before(first) {
				first = began
			}
			if end.After(last) {
				last = end
			}
			bytes += r.GetStats().GetBytes()
		}
	}
	if bytes == 0 {
		must.Do(fmt.Errorf("the history has none of the moves %v", moves))
	}
	return float64(bytes) / last.Sub(first).Seconds()
}

// rsync compares the throughput of a move with that of rsync --whole-file --fsync from a daemon on loopback.
func rsync(ctx context.Context, e *env, _ *harness.Cluster) {
	name, g := fmt.Sprintf("copy of one partition of %d MiB, rsync", e.sizeMiB), ratioAtLeast(1.5)
	binary, err := exec.LookPath("rsync")
	if err != nil {
		e.add(skipped(name, "MB/s", g, "rsync is not installed"))
		return
	}
	c, topicID := e.filled(ctx, harness.Options{}, 1, e.sizeMiB)
	moved, synced := e.against(ctx, c, topicID, 1, func(files [][]string) float64 {
		return rsyncOnce(ctx, binary, e.dir, filepath.Dir(files[0][0]))
	})
	e.add(compared(name, moved, synced, "MB/s", g, "against rsync --whole-file --fsync from its daemon"))
}

// serveRsync runs a daemon that serves the directory from as the module "from". It keeps its configuration in dir.
func serveRsync(ctx context.Context, dir, address, from string) (stop func()) {
	host, port, err := net.SplitHostPort(address)
	must.Do(err)
	conf := filepath.Join(dir, "rsyncd.conf")
	// Without uid and gid, a daemon that root starts would drop its access to the files.
	text := fmt.Sprintf("use chroot = no\nreverse lookup = no\nlog file = /dev/null\naddress = %s\nport = %s\n"+
		"uid = %d\ngid = %d\n[from]\npath = %s\nread only = yes\n", host, port, os.Getuid(), os.Getgid(), from)
	must.Do(os.WriteFile(conf, []byte(text), 0o600))
	daemon := exec.CommandContext(ctx, "rsync", "--daemon", "--no-detach", "--config", conf)
	must.Do(daemon.Start())
	must.Do(harness.Poll(ctx, "rsync's daemon listens", func() error {
		conn, err := net.Dial("tcp", address)
		if err != nil {
			return err
		}
		return conn.Close()
	}))
	return func() {
		_ = daemon.Process.Kill()
		_ = daemon.Wait() // it was killed
	}
}

// rsyncOnce copies a directory and returns bytes per second.
func rsyncOnce(ctx context.Context, binary, dir, from string) (rate float64) {
	dir = must.Get(os.MkdirTemp(dir, "rsync-"))
	defer os.RemoveAll(dir)
	address := harness.FreeAddress()
	defer serveRsync(ctx, dir, address, from)()
	to := filepath.Join(dir, "to")
	began := time.Now()
	cmd := exec.CommandContext(ctx, binary, "--recursive", "--whole-file", "--fsync", "rsync://"+address+"/from/", to)
	if out, err := cmd.CombinedOutput(); err != nil {
		must.Do(fmt.Errorf("rsync: %w: %s", err, out))
	}
	took := time.Since(began)
	var bytes int64
	err := filepath.WalkDir(to, func(_ string, d os.DirEntry, err error) error {
		if err != nil || d.IsDir() {
			return err
		}
		fi, err := d.Info()
		if err == nil {
			bytes += fi.Size()
		}
		return err
	})
	if err == nil && bytes == 0 {
		err = errors.Join(errors.New("rsync copied nothing"), io.ErrUnexpectedEOF)
	}
	must.Do(err)
	return float64(bytes) / took.Seconds()
}
