package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"os"
	"path/filepath"
	"slices"
	"time"

	"golang.org/x/sync/errgroup"
	"golang.org/x/sys/unix"

	planev1 "github.com/naradctl/naradctl-plane/proto/naradplane/v1"
	"github.com/naradctl/naradctl-plane/test/rig/harness"
	"github.com/naradctl/naradctl-plane/test/rig/must"
)

const bareBuffer = 1 << 20

// bare copies files as fast as this machine can: each stream reads its files, sends them over one loopback TCP
// connection, and its other end writes and syncs them. It returns bytes per second, and removes what it wrote.
func bare(ctx context.Context, dir string, streams [][]string) float64 {
	dir = must.Get(os.MkdirTemp(dir, "bare-"))
	defer os.RemoveAll(dir)
	var total int64
	began := time.Now()
	g, ctx := errgroup.WithContext(ctx)
	for i, files := range streams {
		var size int64
		sizes := make([]int64, len(files)) // clients may append to them
		for i, f := range files {
			fi := must.Get(os.Stat(f))
			sizes[i] = fi.Size()
			size += fi.Size()
		}
		total += size
		l := must.Get(net.Listen("tcp", "127.0.0.1:0"))
		g.Go(func() error { return bareSend(ctx, l.Addr().String(), files, sizes) })
		g.Go(func() error { return bareReceive(l, filepath.Join(dir, fmt.Sprint(i)), size) })
	}
	if err := g.Wait(); err != nil {
		must.Do(fmt.Errorf("bare copy: %w", err))
	}
	return float64(total) / time.Since(began).Seconds()
}

func bareSend(ctx context.Context, address string, files []string, sizes []int64) error {
	var d net.Dialer
	c, err := d.DialContext(ctx, "tcp", address)
	if err != nil {
		return err
	}
	defer c.Close()
	// Without the wrapper the standard library would send the file inside the kernel, which is slower on loopback.
	to, buf := io.Writer(struct{ io.Writer }{c}), make([]byte, bareBuffer)
	for i, name := range files {
		f, err := os.Open(name)
		if err != nil {
			return err
		}
		_, err = io.CopyBuffer(to, io.LimitReader(f, sizes[i]), buf)
		if err := errors.Join(err, f.Close()); err != nil {
			return err
		}
	}
	return nil
}

func bareReceive(l net.Listener, name string, size int64) error {
	defer l.Close()
	c, err := l.Accept()
	if err != nil {
		return err
	}
	defer c.Close()
	f, err := os.Create(name)
	if err != nil {
		return err
	}
	to, buf := io.Writer(struct{ io.Writer }{f}), make([]byte, bareBuffer)
	n, err := io.CopyBuffer(to, struct{ io.Reader }{c}, buf)
	if err == nil && n != size {
		err = fmt.Errorf("%d of %d bytes arrived", n, size)
	}
	if err == nil {
		err = f.Sync()
	}
	return errors.Join(err, f.Close())
}

// evict drops files from the page cache.
func evict(files []string) {
	for _, name := range files {
		f := must.Get(os.Open(name))
		must.Do(errors.Join(unix.Fadvise(int(f.Fd()), 0, 0, unix.FADV_DONTNEED), f.Close()))
	}
}

// syncTimes measures appends of 4 KiB with their sync.
func syncTimes(dir string, n int) []time.Duration {
	f := must.Get(os.Create(filepath.Join(dir, "sync")))
	defer f.Close()
	var out []time.Duration
	for range n {
		start := time.Now()
		must.Get(f.Write(make([]byte, 4096)))
		must.Do(unix.Fdatasync(int(f.Fd())))
		out = append(out, time.Since(start))
	}
	return out
}

// commitTimes measures requests that commit one entry.
func commitTimes(ctx context.Context, c *harness.Cluster, n int) []time.Duration {
	var out []time.Duration
	for i := range n {
		passes := uint32(1000 + i)
		start := time.Now()
		must.Do(c.API.UpdateSettings(ctx, &planev1.Settings{MaxPasses: &passes}))
		out = append(out, time.Since(start))
	}
	must.Do(c.API.UpdateSettings(ctx, &planev1.Settings{MaxPasses: new(uint32(20))}))
	return out
}

// costs are the durations of a freeze's components.
type costs struct{ sync, commit time.Duration }

// sum is the cost of a sync on each agent and one commit.
func (c costs) sum() time.Duration { return 2*c.sync + c.commit }

func measureCosts(ctx context.Context, e *env, c *harness.Cluster) costs {
	syncs := syncTimes(e.dir, 300)
	commits := commitTimes(ctx, c, 300)
	e.log("sync p50 %s p99 %s, commit p50 %s p99 %s", harness.Quantile(syncs, 0.5), harness.Quantile(syncs, 0.99),
		harness.Quantile(commits, 0.5), harness.Quantile(commits, 0.99))
	return costs{harness.Quantile(syncs, 0.5), harness.Quantile(commits, 0.5)}
}

// parts reports the costs themselves.
func parts(ctx context.Context, e *env, c *harness.Cluster) {
	k := measureCosts(ctx, e, c)
	e.add(row("synced write of 4 KiB, p50", milli(k.sync), "ms", reported, ""),
		compared("commit by 3 controllers, p50", milli(k.commit), milli(k.sync), "ms", reported,
			"against a synced write"))
}

// median returns zero for an empty slice.
func median(v []float64) float64 {
	if len(v) == 0 {
		return 0
	}
	return slices.Sorted(slices.Values(v))[len(v)/2]
}
