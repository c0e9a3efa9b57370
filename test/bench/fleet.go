package main

import (
	"context"
	"flag"
	"fmt"
	"math"
	"net"
	"os"
	"regexp"
	"strings"
	"time"

	"github.com/naradctl/naradctl-plane/internal/backoff"
	"github.com/naradctl/naradctl-plane/internal/cluster"
	planev1 "github.com/naradctl/naradctl-plane/proto/naradplane/v1"
	"github.com/naradctl/naradctl-plane/test/rig/fabric"
	"github.com/naradctl/naradctl-plane/test/rig/harness"
	"github.com/naradctl/naradctl-plane/test/rig/must"
)

const (
	partitionsPerHost = 8
	// liftedSlots is a max_in_flight_moves that limits no job.
	liftedSlots = 1000
	// idleTraffic is how long the producers' latency is measured before a job.
	idleTraffic = 10 * time.Second
	// fleetTimeout bounds one job, including its setup.
	fleetTimeout = 15 * time.Minute
)

// fleetOptions configure the group "fleet".
type fleetOptions struct {
	hosts, kB int
	mbit      uint64
	jobs      string
}

func (o *fleetOptions) registerFlags() {
	flag.IntVar(&o.hosts, "fleet-hosts", 32, "hosts of a fleet before it shrinks or doubles")
	flag.IntVar(&o.kB, "fleet-size", 750, "mean `kB` of a fleet's partitions")
	flag.Uint64Var(&o.mbit, "fleet-rate", 2, "`Mbit/s` of each host's link in a fleet")
	flag.StringVar(&o.jobs, "fleet-jobs", "", "run only the fleet's jobs whose name matches this `regexp`")
}

// fleetJob is one drain or rebalance.
type fleetJob struct {
	hosts, joining, leaving int
	// skewed makes one partition in eight nine times as large as the others.
	skewed bool
	// lifted sets max_in_flight_moves to liftedSlots.
	lifted bool
	// traffic runs producers and consumers during the job.
	traffic bool
}

func (j fleetJob) String() string {
	name := fmt.Sprintf("%d of %d hosts leave", j.leaving, j.hosts)
	if j.joining > 0 {
		name = fmt.Sprintf("%d hosts become %d", j.hosts, j.hosts+j.joining)
	}
	if j.skewed {
		name += ", skewed"
	}
	if j.lifted {
		name += ", lifted"
	}
	if j.traffic {
		name += ", traffic"
	}
	return name
}

func (j fleetJob) slots() uint32 {
	if j.lifted {
		return liftedSlots
	}
	return cluster.DefaultSettings().MaxInFlightMoves
}

// fleetTopic is a topic whose partitions each hold kB kilobytes.
type fleetTopic struct {
	name           string
	partitions, kB int
}

// topics returns the job's topics, whose partitions hold kB kilobytes on average.
func (j fleetJob) topics(kB int) []fleetTopic {
	if j.skewed {
		return []fleetTopic{{"small", j.hosts * (partitionsPerHost - 1), kB / 2}, {"large", j.hosts, kB * 9 / 2}}
	}
	return []fleetTopic{{"even", j.hosts * partitionsPerHost, kB}}
}

// fleets measures drains and rebalances of hosts whose links are the bottleneck, as on bare metal.
func fleets(ctx context.Context, e *env, _ *harness.Cluster) {
	if e.link == nil {
		e.add(skipped("fleet", "", reported, fmt.Sprint("a fleet needs root and /dev/net/tun: ", e.linkErr)))
		return
	}
	n, chosen := e.fleet.hosts, must.Get(regexp.Compile(e.fleet.jobs))
	must.Do(harness.Check(n >= 4 && 2*n <= fabric.MaxLANHosts, "-fleet-hosts must be 4 to %d", fabric.MaxLANHosts/2))
	must.Do(harness.Check(e.fleet.kB >= 2 && e.fleet.mbit > 0, "-fleet-size must be at least 2, and -fleet-rate 1"))
	for _, job := range []fleetJob{
		{}, {skewed: true}, {lifted: true}, {skewed: true, lifted: true},
		{traffic: true}, {lifted: true, traffic: true},
	} {
		for _, change := range []fleetJob{{leaving: 1}, {leaving: n / 2}, {joining: n}} {
			job.hosts, job.leaving, job.joining = n, change.leaving, change.joining
			if chosen.MatchString(job.String()) {
				e.runFleet(ctx, job)
			}
		}
	}
}

// fleet is the cluster of one job.
type fleet struct {
	*harness.Cluster
	job    fleetJob
	topics []string
	// load reaches only the first hosts that stay. Its ledger has every record.
	load *harness.Load
}

func (e *env) runFleet(ctx context.Context, job fleetJob) {
	ctx, cancel := context.WithTimeout(ctx, fleetTimeout)
	defer cancel()
	e.log("%s", job)
	lan := must.Get(fabric.NewLAN())
	defer lan.Close()
	dir := must.Get(os.MkdirTemp(e.dir, "fleet-"))
	defer os.RemoveAll(dir)
	f := &fleet{Cluster: e.cluster(ctx, onLAN(lan, dir), job.hosts), job: job}
	defer f.KillAll()
	f.prepare(ctx, job.topics(e.fleet.kB))
	consuming, stopConsumers := context.WithCancel(ctx)
	defer f.load.WaitConsumers()
	defer stopConsumers()
	defer f.load.StopProducers()
	if job.traffic {
		f.startTraffic(consuming)
	}
	must.Do(lan.SetRate(e.fleet.mbit * 1e6))
	if f.load.Ledger.Measure(); job.traffic {
		backoff.Sleep(ctx, idleTraffic)
	}

	term := must.Get(f.API.Status(ctx)).GetTerm()
	idle, earlierFailures, began := f.load.Ledger.Measure(), f.load.Failures(), time.Now()
	heard := f.run(ctx, began)
	busy := f.load.Ledger.Measure()
	f.load.StopProducers()
	took, bound := f.times(ctx, began, float64(e.fleet.mbit)*1e6/8*fabric.LANPayload)
	speed := ratioAtMost(1.15)
	if job.traffic {
		speed = reported // the bound omits the clients' part of the links
	}
	e.add(compared(job.String(), took.Seconds(), bound, "s", speed,
		"against the busiest link, or max_in_flight_moves separate links if that takes longer"),
		worstEstimate(job.String()+": error of the time left", heard, took))

	must.Do(lan.SetRate(1e9)) // the check reads everything
	if job.traffic {
		e.add(compared(job.String()+": producers' p99", milli(harness.Quantile(busy.Produce, 0.99)),
			milli(harness.Quantile(idle.Produce, 0.99)), "ms", reported, "against the same fleet before the job"))
		must.Do(f.load.Drain(ctx))
	}
	faults := append(f.faults(ctx), f.falseAlarms(ctx, term)...)
	if n := f.load.Failures() - earlierFailures; n > 0 {
		faults = append(faults, fmt.Sprintf("%d requests of producers and consumers failed", n))
	}
	e.add(row(job.String()+": faults", float64(len(faults)), "", valueAtMost(0), strings.Join(faults, "; ")))
}

// onLAN returns the options of a cluster in which each agent has a host on the LAN.
func onLAN(lan *fabric.LAN, dir string) harness.Options {
	place := func(name string) (harness.Placement, error) {
		if strings.HasPrefix(name, "agent") {
			p, err := lan.Add(name)
			return harness.Placement{Listen: p.Listen, Advertise: p.Advertise, Start: p.Start}, err
		}
		_, port, err := net.SplitHostPort(harness.FreeAddress())
		address := net.JoinHostPort(fabric.LANHost, port)
		return harness.Placement{Listen: address, Advertise: address}, err
	}
	insecure := []string{"--insecure"}
	return harness.Options{Dir: dir, ControllerArgs: insecure, AgentArgs: insecure, Place: place}
}

// prepare fills the first hosts and adds those that join. Rebalancing stays paused.
func (f *fleet) prepare(ctx context.Context, topics []fleetTopic) {
	f.load = f.NewLoad(harness.NewLedger(), f.AgentAddresses()[:f.job.hosts-f.job.leaving])
	var minBytes uint64
	for _, t := range topics {
		f.fill(ctx, t.name, t.partitions, t.kB)
		minBytes += uint64(t.partitions * (t.kB - 1) * 1000)
	}
	for range f.job.joining {
		must.Get(f.AddAgent(ctx, fmt.Sprint("agent-", len(f.Agents)+1)))
	}
	must.Do(f.API.UpdateSettings(ctx, &planev1.Settings{MaxInFlightMoves: new(f.job.slots())}))
	must.Do(harness.Poll(ctx, "all hosts can receive, and have reported their sizes", func() error {
		plan := must.Get(harness.Call(ctx, f.API, harness.Clients.PlanMoves, &planev1.PlanMovesRequest{}))
		bytes := must.Get(f.API.Status(ctx)).GetBytes()
		// The one note that remains is about the pause.
		return harness.Check(len(plan.GetNotes()) == 1 && bytes >= minBytes,
			"%d bytes are reported, and the plan notes %q", bytes, plan.GetNotes())
	}))
}

func (f *fleet) fill(ctx context.Context, topic string, partitions, kB int) {
	f.topics = append(f.topics, topic)
	must.Get(f.API.CreateTopic(ctx, topic, uint32(partitions)))
	must.Do(f.API.AwaitOpen(ctx, topic))
	records := uint64(partitions * kB)
	f.load.Produce(ctx, harness.Producer{
		Topic: topic, Batch: 1000, Size: 1000, Records: records, Keys: records, Patient: true, Random: true,
	})
	f.load.WaitProducers()
	must.Do(harness.Poll(ctx, "the ingress queues are empty", func() error { return f.API.QueuesEmpty(ctx) }))
}

// startTraffic starts the consumers, and the producers once the existing records are consumed.
func (f *fleet) startTraffic(ctx context.Context) {
	const consumers, producers = 2, 4
	for _, topic := range f.topics {
		for k := range consumers {
			f.load.Consume(ctx, topic, "fleet", k)
		}
	}
	must.Do(f.load.Drain(ctx))
	for k := range producers {
		f.load.Produce(ctx, harness.Producer{
			Topic: f.topics[0], Batch: 1, Size: 100, Every: 100 * time.Millisecond, Keys: 10000, Start: consumers + k,
		})
	}
}

// run performs the job, and returns the times left that status has shown. An unknown time counts as zero.
func (f *fleet) run(ctx context.Context, began time.Time) (heard []etaSample) {
	var leaving []string
	for _, agent := range f.Agents[f.job.hosts-f.job.leaving : f.job.hosts] {
		leaving = append(leaving, agent.Name)
	}
	if len(leaving) > 0 {
		must.Get(harness.Call(ctx, f.API, harness.Clients.Decommission,
			&planev1.DecommissionRequest{Id: leaving[0], OtherIds: leaving[1:]}))
	}
	allowDrains(ctx, f.Cluster)
	for {
		backoff.Sleep(ctx, time.Second)
		status := must.Get(f.API.Status(ctx))
		if status.GetMovesInFlight()+status.GetMovesWaiting() == 0 {
			return heard
		}
		heard = append(heard, etaSample{time.Since(began), status.GetEstimate().GetEta().AsDuration()})
	}
}

// times returns the time until the last flip, and the seconds that the same moves need at least on links that carry
// rate bytes per second.
func (f *fleet) times(ctx context.Context, began time.Time, rate float64) (took time.Duration, bound float64) {
	sent, received := map[string]float64{}, map[string]float64{}
	var total, busiest float64
	for _, m := range must.Get(f.API.Moves(ctx, true)).GetHistory() {
		if m.GetKind() != planev1.OutcomeKind_OUTCOME_KIND_FLIPPED {
			continue
		}
		bytes := float64(m.GetStats().GetBytes())
		total += bytes
		sent[m.GetSource()] += bytes
		received[m.GetDestination()] += bytes
		busiest = max(busiest, sent[m.GetSource()], received[m.GetDestination()])
		took = max(took, m.GetEndedAt().AsTime().Sub(began))
	}
	return took, max(busiest, total/float64(f.job.slots())) / rate
}

// falseAlarms describes the elections since a term, and the moves that were redirected although no host has a fault.
func (f *fleet) falseAlarms(ctx context.Context, term uint64) (alarms []string) {
	if now := must.Get(f.API.Status(ctx)).GetTerm(); now != term {
		alarms = append(alarms, fmt.Sprintf("the term has advanced from %d to %d", term, now))
	}
	for _, m := range must.Get(f.API.Moves(ctx, true)).GetHistory() {
		if strings.HasPrefix(m.GetReason(), "retarget") {
			alarms = append(alarms, fmt.Sprintf("move %d is a %s", m.GetMoveId(), m.GetReason()))
		}
	}
	return alarms
}

// faults describes the refused requests, the lost records and the nodes that were declared dead.
func (f *fleet) faults(ctx context.Context) []string {
	must.Do(harness.Poll(ctx, "the ingress queues are empty", func() error { return f.API.QueuesEmpty(ctx) }))
	faults := f.load.Ledger.Tally().Refused()
	for _, topic := range f.topics {
		faults = append(faults, must.Get(f.load.ReadAll(ctx, f.API, topic)).Faults()...)
	}
	events := must.Get(harness.Call(ctx, f.API, harness.Clients.ListEvents, &planev1.ListEventsRequest{Limit: 10000}))
	for _, event := range events.GetEvents() {
		if event.GetKind() == planev1.EventKind_EVENT_KIND_NODE_DEAD {
			faults = append(faults, event.GetSubject()+" was declared dead")
		}
	}
	return faults
}

// worstEstimate returns the largest error from a quarter of a job onward, relative to the true time left. Progress is
// only as recent as the last heartbeat, so errors near the end are relative to minLeft instead.
func worstEstimate(name string, heard []etaSample, took time.Duration) Row {
	const minLeft = 10 * time.Second
	worst := skipped(name, "%", valueAtMost(25), "the job was too short")
	for _, s := range heard {
		left := took - s.at
		off := 100 * math.Abs((s.eta - left).Seconds()) / max(left, minLeft).Seconds()
		if s.at >= took/4 && left > 0 && off >= worst.Value {
			worst = row(name, off, "%", valueAtMost(25), fmt.Sprintf("at worst: status showed %s with %s left",
				s.eta.Round(time.Second/10), left.Round(time.Second/10)))
		}
	}
	return worst
}
