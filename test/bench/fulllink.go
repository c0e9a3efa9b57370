package main

import (
	"context"
	"crypto/rand"
	"fmt"
	"io"
	"net"
	"os"
	"slices"
	"sync"
	"syscall"
	"time"

	"golang.org/x/sync/errgroup"
	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/naradctl/naradctl-plane/internal/backoff"
	planev1 "github.com/naradctl/naradctl-plane/proto/naradplane/v1"
	"github.com/naradctl/naradctl-plane/test/rig/fabric"
	"github.com/naradctl/naradctl-plane/test/rig/harness"
	"github.com/naradctl/naradctl-plane/test/rig/must"
)

const (
	// fullLinkRate is the rate of each agent's link, in bits per second.
	fullLinkRate = 24e6
	joiningHost  = "agent-4"
	// outsideHost is the other end of the unrelated traffic. Its link has no limit.
	outsideHost = "outside"
)

// fullLinkTopics differ in size, so that freezes fall into other copies. The joining host's quarter takes 12 s.
var fullLinkTopics = []fleetTopic{{"small", 12, 2500}, {"medium", 12, 3750}, {"large", 12, 5000}}

// fullLinkRuns holds one release's results, with a value for each run.
type fullLinkRuns struct {
	riseP50, riseP99, freeze, idleFreeze []float64 // milliseconds
	took, bound, tookWithDownload        []float64 // seconds
}

// fullLinks measures a join in which three sources fill the queue of the switch's port towards the new host.
func fullLinks(ctx context.Context, e *env, _ *harness.Cluster) {
	if e.link == nil {
		e.add(skipped("full link", "", reported, fmt.Sprint("a fleet needs root and /dev/net/tun: ", e.linkErr)))
		return
	}
	var ours, previous fullLinkRuns
	for range e.runs {
		for _, measure := range []fullLinkJob{joinWithEcho, joinWithDownload} {
			if binary, ok := e.previousBinary(); ok {
				e.runFullLink(ctx, binary, measure, &previous)
			}
			e.runFullLink(ctx, e.release, measure, &ours)
		}
	}
	runs := func(ours, previous []float64) string {
		return fmt.Sprintf("%.1f, previous release %.1f", ours, previous)
	}
	e.add(
		row("full link: rise of an unrelated round trip, p50", median(ours.riseP50), "ms", valueAtMost(10),
			runs(ours.riseP50, previous.riseP50)),
		row("full link: rise of an unrelated round trip, p99", median(ours.riseP99), "ms", valueAtMost(50),
			runs(ours.riseP99, previous.riseP99)),
		compared("full link: freeze p50", median(ours.freeze), median(ours.idleFreeze), "ms", ratioAtMost(2),
			runs(ours.freeze, previous.freeze)+"; against the idle link: "+runs(ours.idleFreeze, previous.idleFreeze)),
		compared("full link: a join", median(ours.took), median(ours.bound), "s", ratioAtMost(1.15),
			runs(ours.took, previous.took)+"; against the link's bound: "+runs(ours.bound, previous.bound)))
	shared := againstPrevious("full link: a join during an unrelated download", ours.tookWithDownload,
		previous.tookWithDownload, "s", ratioAtMost(1.5))
	shared.Note = runs(ours.tookWithDownload, previous.tookWithDownload) + "; " + shared.Note
	e.add(shared)
}

// fullLinkJob performs the join of a prepared fleet, and appends its results.
type fullLinkJob func(context.Context, *fleet, *fabric.LAN, *fullLinkRuns)

// runFullLink runs a job on a fresh cluster with a few producers, and then checks every record.
func (e *env) runFullLink(ctx context.Context, binary string, measure fullLinkJob, results *fullLinkRuns) {
	ctx, cancel := context.WithTimeout(ctx, fleetTimeout)
	defer cancel()
	e.log("measuring %s", binary)
	lan := must.Get(fabric.NewRoutedLAN())
	defer lan.Close()
	opts := onLAN(lan, must.Get(os.MkdirTemp(e.dir, "fleet-")))
	defer os.RemoveAll(opts.Dir)
	opts.Release = binary
	job := fleetJob{hosts: 3, joining: 1}
	f := &fleet{Cluster: e.cluster(ctx, opts, job.hosts), job: job}
	defer f.KillAll()
	must.Do(f.API.UpdateSettings(ctx, &planev1.Settings{RebalanceDelay: durationpb.New(time.Second)}))
	f.prepare(ctx, fullLinkTopics)
	syscall.Sync()
	must.Do(lan.SetRate(fullLinkRate))
	must.Get(lan.Add(outsideHost))
	defer f.load.StopProducers()
	for k, topic := range f.topics {
		f.load.Produce(ctx, harness.Producer{
			Topic: topic, Batch: 1, Size: 100, Every: 100 * time.Millisecond, Keys: 10000, Start: k,
		})
	}

	measure(ctx, f, lan, results)

	f.load.StopProducers()
	must.Do(lan.SetRate(1e9)) // the check reads everything
	faults := f.faults(ctx)
	must.Do(harness.Check(len(faults) == 0, "the join had faults: %q", faults))
}

// join performs the join after a lead time, in which the unrelated traffic has the link to itself.
func (f *fleet) join(ctx context.Context) (began time.Time, took time.Duration, bound float64) {
	backoff.Sleep(ctx, 3*time.Second)
	began = time.Now()
	f.run(ctx, began)
	took, bound = f.times(ctx, began, fullLinkRate/8*fabric.LANPayload)
	return began, took, bound
}

func joinWithEcho(ctx context.Context, f *fleet, lan *fabric.LAN, r *fullLinkRuns) {
	stop := startEchoes(ctx, lan)
	defer stop()
	began, took, bound := f.join(ctx)
	var idle, busy []time.Duration
	for _, echo := range must.Get(stop()) {
		if at := echo.sent.Sub(began); at < 0 {
			idle = append(idle, echo.roundTrip)
		} else if at < took {
			busy = append(busy, echo.roundTrip)
		}
	}
	rise := func(q float64) float64 { return milli(harness.Quantile(busy, q) - harness.Quantile(idle, q)) }
	r.riseP50, r.riseP99 = append(r.riseP50, rise(0.5)), append(r.riseP99, rise(0.99))
	r.took, r.bound = append(r.took, took.Seconds()), append(r.bound, bound)
	r.freeze = append(r.freeze, f.medianFreeze(ctx, began))

	began = time.Now()
	f.moveOneByOne(ctx, f.topics[0], joiningHost)
	r.idleFreeze = append(r.idleFreeze, f.medianFreeze(ctx, began))
}

func joinWithDownload(ctx context.Context, f *fleet, lan *fabric.LAN, r *fullLinkRuns) {
	var wg sync.WaitGroup
	defer wg.Wait()
	outside, inside := unrelatedConn(lan)
	defer outside.Close()
	defer inside.Close()
	// Both copies end with an error when the connection is closed.
	wg.Go(func() { _, _ = io.Copy(outside, rand.Reader) })
	wg.Go(func() { _, _ = io.Copy(io.Discard, inside) })
	_, took, _ := f.join(ctx)
	r.tookWithDownload = append(r.tookWithDownload, took.Seconds())
}

// moveOneByOne moves a topic's partitions to a host, so that no copy runs during a freeze.
func (f *fleet) moveOneByOne(ctx context.Context, topic, to string) {
	must.Do(f.API.UpdateSettings(ctx, &planev1.Settings{RebalancePaused: new(true)}))
	for index, a := range must.Get(f.API.Assignments(ctx, topic)) {
		if a.GetOwner() == to {
			continue
		}
		earlier := len(stats(ctx, f.Cluster, topic))
		must.Get(f.API.StartMove(ctx, topic, uint32(index), to))
		must.Do(harness.Poll(ctx, "the move flips", func() error {
			all := stats(ctx, f.Cluster, topic)
			return harness.Check(len(all) > earlier, "the history has %d moves of %s", len(all), topic)
		}))
	}
}

// medianFreeze returns the median freeze, in milliseconds, of the moves that have flipped since a time.
func (f *fleet) medianFreeze(ctx context.Context, since time.Time) float64 {
	var freezes []float64
	for _, m := range must.Get(f.API.Moves(ctx, true)).GetHistory() {
		if freeze := m.GetStats().GetFreeze(); freeze != nil && m.GetEndedAt().AsTime().After(since) {
			freezes = append(freezes, milli(freeze.AsDuration()))
		}
	}
	must.Do(harness.Check(len(freezes) > 0, "no move has reported a freeze"))
	return median(freezes)
}

// unrelatedConn returns both ends of a connection from the outside host to the joining host.
func unrelatedConn(lan *fabric.LAN) (outside, inside net.Conn) {
	listener := must.Get(lan.Listen(joiningHost))
	defer listener.Close()
	outside = must.Get(lan.Dial(outsideHost, listener.Addr()))
	return outside, must.Get(listener.Accept())
}

type echoSample struct {
	sent      time.Time
	roundTrip time.Duration
}

// startEchoes samples the round trip to the joining host until stop is called. Many connections take turns, so that a
// slow response does not suppress the next samples.
func startEchoes(ctx context.Context, lan *fabric.LAN) (stop func() ([]echoSample, error)) {
	const connections, interval = 40, 10 * time.Millisecond
	ctx, cancel := context.WithCancel(ctx)
	var g errgroup.Group
	samples, ticks := make([][]echoSample, connections), time.Tick(interval)
	for k := range samples {
		outside, inside := unrelatedConn(lan)
		g.Go(func() error {
			defer inside.Close()
			_, err := io.Copy(inside, inside)
			return err
		})
		g.Go(func() error {
			defer outside.Close()
			for ctx.Err() == nil {
				<-ticks
				sent, message := time.Now(), []byte{0}
				if _, err := outside.Write(message); err != nil {
					return err
				}
				if _, err := outside.Read(message); err != nil {
					return err
				}
				samples[k] = append(samples[k], echoSample{sent, time.Since(sent)})
			}
			return nil
		})
	}
	return func() ([]echoSample, error) {
		cancel()
		err := g.Wait()
		return slices.Concat(samples...), err
	}
}
