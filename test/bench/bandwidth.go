package main

import (
	"context"
	"crypto/x509"
	"fmt"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
	"time"

	"github.com/naradctl/naradctl-plane/test/rig/fabric"
	"github.com/naradctl/naradctl-plane/test/rig/harness"
	"github.com/naradctl/naradctl-plane/test/rig/must"
)

// network is a path between two agents. A rate of zero is loopback.
type network struct {
	name          string
	bitsPerSecond uint64
	// size is how many bytes are copied.
	size int
}

var (
	slowNetwork = network{"100 Mbit/s", 100e6, 150e6}
	fastNetwork = network{"1 Gbit/s", 1e9, 600e6}
	loopback    = network{"loopback", 0, 600e6}
)

// copiesOver returns a group that moves each dataset over a network, with TLS.
func copiesOver(n network) func(context.Context, *env, *harness.Cluster) {
	return func(ctx context.Context, e *env, _ *harness.Cluster) {
		measure := func(opts harness.Options) {
			for _, d := range datasets {
				if strings.Contains(strings.ToLower(d.name), strings.ToLower(e.dataset)) {
					e.copyDataset(ctx, n, d, opts)
				}
			}
		}
		if n.bitsPerSecond == 0 {
			measure(e.withTLS(harness.Options{}))
			return
		}
		e.eachRTT("copies at "+n.name, []time.Duration{time.Millisecond}, func(string) {
			must.Do(e.link.SetRate(n.bitsPerSecond))
			defer func() { must.Do(e.link.SetRate(0)) }()
			measure(e.withTLS(e.acrossLink()))
		})
	}
}

// withTLS adds TLS to opts, with a certificate that is valid on loopback and across the link.
func (e *env) withTLS(opts harness.Options) harness.Options {
	must.Do(opts.SecureWith(e.dir, func(cert *x509.Certificate) {
		cert.IPAddresses = append(cert.IPAddresses, net.ParseIP(fabric.NearHost), net.ParseIP(fabric.FarHost))
	}))
	return opts
}

// copyDataset alternates between moves by the previous release, moves by this one, and rsync.
func (e *env) copyDataset(ctx context.Context, n network, d dataset, opts harness.Options) {
	name := fmt.Sprintf("copy of %d MB of %s, %s", n.size/1e6, d.name, n.name)
	e.log("%s: loading", name)
	create := func(binary string) *shuttle {
		opts.Release, opts.Dir = must.Get(filepath.Abs(binary)), must.Get(os.MkdirTemp(e.dir, "cluster-"))
		return d.create(ctx, e, opts, n.size)
	}
	current := create(e.release)
	defer current.stop()
	var old *shuttle
	if binary, ok := e.previousBinary(); ok {
		old = create(binary)
		defer old.stop()
	}
	_, noRsync := exec.LookPath("rsync")
	withRsync := noRsync == nil && d.compressible && n.bitsPerSecond > 0
	var ours, previous, rsynced []float64
	measure := func(rates *[]float64, milliseconds func() float64) {
		syscall.Sync()
		*rates = append(*rates, float64(n.size)/1e3/milliseconds())
	}
	for range e.runs {
		if old != nil {
			measure(&previous, func() float64 { return old.move(ctx, e) })
		}
		measure(&ours, func() float64 { return current.move(ctx, e) })
		if withRsync {
			measure(&rsynced, func() float64 { return e.compressedRsync(ctx, current.files(current.owner)) })
		}
		e.log("%.1f MB/s, previous release %.1f, rsync %.1f", ours, previous, rsynced)
	}
	e.add(againstPrevious(name+", previous", ours, previous, "MB/s", noLowerRate))
	if !d.compressible && n.bitsPerSecond > 0 {
		e.add(compared(name, median(ours), float64(n.bitsPerSecond)/8e6, "MB/s", ratioAtLeast(0.9),
			"against the rate of the link"))
	}
	if withRsync {
		e.add(compared(name+", rsync", median(ours), median(rsynced), "MB/s", ratioAtLeast(1),
			"against rsync --fsync --compress from its daemon, without encryption or a database's WAL"))
	}
}

// compressedRsync copies a directory across the link, and returns the time in milliseconds.
func (e *env) compressedRsync(ctx context.Context, from string) float64 {
	dir := must.Get(os.MkdirTemp(e.dir, "rsync-"))
	defer os.RemoveAll(dir)
	daemon := linkPlacement()
	defer serveRsync(ctx, dir, daemon.Listen, from)()
	const command = "rsync --recursive --fsync --compress --exclude pg_wal rsync://"
	return timeScript(ctx, command+daemon.Advertise+`/from/ "$0"/to`, dir)
}
