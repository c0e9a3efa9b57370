package main

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"flag"
	"fmt"
	"io"
	"net"
	"os"
	"path/filepath"
	"runtime"
	"slices"
	"strings"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/naradctl/naradctl-plane/internal/backoff"
	"github.com/naradctl/naradctl-plane/test/rig/fabric"
	"github.com/naradctl/naradctl-plane/test/rig/harness"
	"github.com/naradctl/naradctl-plane/test/rig/must"
)

// linkGroups are the groups that need the delayed link, or its private network namespace.
var linkGroups = []string{
	"remote-copy", "tree", "large-tree", "100mbit", "1gbit", "held", "scattered", "idle-files", "expected",
	"medium-files", "move-back", "cut", "fleet", "full-link",
}

// transferOptions configure the groups that measure copies and file moves.
type transferOptions struct {
	runs             int
	rtts             []time.Duration
	delayControllers bool
	treeFiles        int
	remoteMB         int
	pgFileScale      int
	moveTimeout      time.Duration
	dataset          string
	cutFor           time.Duration

	link *fabric.Link
	// linkErr says why there is no link.
	linkErr error
}

func (o *transferOptions) registerFlags() {
	flag.IntVar(&o.runs, "runs", 3, "alternating runs of each measurement and its baseline")
	flag.Func("rtt", "comma-separated round-trip `times`, such as 0,20ms, instead of each group's own", o.parseRTTs)
	flag.BoolVar(&o.delayControllers, "delay-controllers", false, "also delay traffic to and between controllers")
	flag.IntVar(&o.treeFiles, "files", 0, "files in a moved tree, instead of each group's own number")
	flag.IntVar(&o.remoteMB, "remote-size", 500, "`MB` of the partition in remote-copy, move-back and cut")
	flag.DurationVar(&o.cutFor, "cut-for", 10*time.Minute, "how long the destination is cut off in cut")
	flag.IntVar(&o.pgFileScale, "pg-file-scale", 300, "pgbench `scale` in postgresql-files; 300 is 5.5 GB with its WAL")
	flag.StringVar(&o.dataset, "data", "", "copy only one `kind` over a network: json, postgresql or random")
	flag.DurationVar(&o.moveTimeout, "move-timeout", 10*time.Minute, "how long a file move may take")
}

func (o *transferOptions) parseRTTs(list string) error {
	for text := range strings.SplitSeq(list, ",") {
		rtt, err := time.ParseDuration(text)
		if err != nil || rtt < 0 {
			return fmt.Errorf("%q is not a round-trip time such as 20ms", text)
		}
		o.rtts = append(o.rtts, rtt)
	}
	return nil
}

// openLink creates the link if a group needs it. To leave the host's network alone, the benchmark first reruns itself
// in a private network namespace, and this process exits with the result.
func (e *env) openLink(chosen []group) (closeLink func() error, err error) {
	closeLink = func() error { return nil }
	if !slices.ContainsFunc(chosen, func(g group) bool { return slices.Contains(linkGroups, g.name) }) {
		return closeLink, nil
	}
	if fabric.Isolated() {
		e.link, err = fabric.NewLink()
		return e.link.Close, err
	}
	if _, e.linkErr = os.Stat("/dev/net/tun"); e.linkErr == nil {
		var code int
		if code, e.linkErr = fabric.Isolate(os.Args[1:]...); e.linkErr == nil {
			os.Exit(code)
		}
	}
	return closeLink, nil
}

// eachRTT calls measure with the link set to each round-trip time, or adds a skipped row if there is no link.
func (e *env) eachRTT(name string, rtts []time.Duration, measure func(name string)) {
	if e.link == nil {
		e.add(skipped(name, "", reported, fmt.Sprint("the delayed link needs root and /dev/net/tun: ", e.linkErr)))
		return
	}
	if e.rtts != nil {
		rtts = e.rtts
	}
	// The link's thread must not wait for the goroutines of a baseline.
	defer runtime.GOMAXPROCS(runtime.GOMAXPROCS(runtime.NumCPU() + 2))
	for _, rtt := range rtts {
		e.link.SetRTT(rtt)
		measure(fmt.Sprintf("%s, RTT %g ms", name, milli(rtt)))
	}
}

// linkPlacement returns a free address behind the link.
func linkPlacement() harness.Placement {
	_, port, _ := net.SplitHostPort(harness.FreeAddress())
	return harness.Placement{
		Listen:    net.JoinHostPort(fabric.NearHost, port),
		Advertise: net.JoinHostPort(fabric.FarHost, port),
	}
}

// acrossLink returns the options of a cluster whose agents reach each other across the link.
func (e *env) acrossLink(daemonArgs ...string) harness.Options {
	place := func(name string) (harness.Placement, error) {
		if e.delayControllers || strings.HasPrefix(name, "agent") {
			return linkPlacement(), nil
		}
		return harness.Placement{}, nil
	}
	return harness.Options{ControllerArgs: daemonArgs, AgentArgs: daemonArgs, Place: place}
}

// remoteCopies compares moves of a log partition across the link with a bare stream, without and with TLS.
func remoteCopies(ctx context.Context, e *env, _ *harness.Cluster) {
	name := fmt.Sprintf("copy of one partition of %d MB", e.remoteMB)
	e.eachRTT(name, []time.Duration{20 * time.Millisecond}, func(name string) {
		e.remoteCopy(ctx, name, nil, e.acrossLink("--insecure"))
		opts := e.withTLS(e.acrossLink())
		e.remoteCopy(ctx, name+", TLS", loadTLS(e.dir), opts)
	})
}

// remoteCopy alternates between a bare stream, a move between idle agents, and a move back while both agents serve a
// producer of another topic, to which the copy yields.
func (e *env) remoteCopy(ctx context.Context, name string, secure *tls.Config, opts harness.Options) {
	size := e.remoteMB * 1e6
	c, topicID := e.filled(ctx, opts, 1, size>>20)
	defer c.KillAll()
	must.Get(c.API.CreateTopic(ctx, "served", 4))
	must.Do(c.API.AwaitOpen(ctx, "served"))
	moveFrom := func(owner *harness.Process) float64 {
		evictAll(segments(owner, topicID, 1))
		return e.moveAll(ctx, c, "copied", topicID, 1) / 1e6
	}
	var stream, idle, serving []float64
	for range e.runs {
		stream = append(stream, e.bareStream(secure, size)/1e6)
		idle = append(idle, moveFrom(c.Agents[0]))
		load := c.NewLoad(harness.NewLedger(), c.AgentAddresses())
		load.Produce(ctx, harness.Producer{Topic: "served", Batch: 100, Size: 100, Every: 20 * time.Millisecond})
		backoff.Sleep(ctx, 500*time.Millisecond) // lets the producer reach both agents
		serving = append(serving, moveFrom(c.Agents[1]))
		load.StopProducers()
		e.log("stream %.0f MB/s, idle agents %.0f, serving agents %.0f", stream, idle, serving)
	}
	const note = "against one bare stream with the same encryption, memory to memory"
	e.add(compared(name, median(idle), median(stream), "MB/s", ratioAtLeast(0.9), note),
		compared(name+", serving", median(serving), median(stream), "MB/s", ratioAtLeast(0.9), note))
}

// loadTLS returns a configuration for both ends of a connection across the link.
func loadTLS(dir string) *tls.Config {
	cert := must.Get(tls.LoadX509KeyPair(filepath.Join(dir, "cert.pem"), filepath.Join(dir, "key.pem")))
	roots := x509.NewCertPool()
	roots.AppendCertsFromPEM(must.Get(os.ReadFile(filepath.Join(dir, "ca.pem"))))
	return &tls.Config{Certificates: []tls.Certificate{cert}, RootCAs: roots, ServerName: fabric.FarHost}
}

// bareStream sends size bytes across the link on a new connection and returns bytes per second. It uses no disk.
func (e *env) bareStream(secure *tls.Config, size int) float64 {
	listener, far, err := e.link.Listen()
	must.Do(err)
	defer listener.Close()
	start := time.Now()
	receiver := must.Get(net.DialTimeout("tcp", far, time.Minute))
	sender := must.Get(listener.Accept())
	if secure != nil {
		sender, receiver = tls.Server(sender, secure), tls.Client(receiver, secure)
	}
	var sending errgroup.Group
	sending.Go(func() error {
		defer sender.Close()
		return inChunks(size, sender.Write)
	})
	err = inChunks(size, func(chunk []byte) (int, error) { return io.ReadFull(receiver, chunk) })
	elapsed := time.Since(start)
	_ = receiver.Close() // the sender may have closed first
	must.Do(errors.Join(err, sending.Wait()))
	return float64(size) / elapsed.Seconds()
}

// inChunks passes one buffer to transfer repeatedly, until size bytes are done.
func inChunks(size int, transfer func([]byte) (int, error)) error {
	buf := make([]byte, min(size, bareBuffer))
	for size > 0 {
		n, err := transfer(buf[:min(size, len(buf))])
		if err != nil {
			return err
		}
		size -= n
	}
	return nil
}
