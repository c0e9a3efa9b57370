package main

import (
	"context"
	"errors"
	"fmt"
	"os"
	"slices"
	"time"

	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/naradctl/naradctl-plane/internal/backoff"
	planev1 "github.com/naradctl/naradctl-plane/proto/naradplane/v1"
	"github.com/naradctl/naradctl-plane/test/rig/harness"
	"github.com/naradctl/naradctl-plane/test/rig/must"
)

const (
	topic           = "orders"
	partitions      = 24
	permanentAgents = 3
	retention       = time.Minute

	// visitInterval is the minimum time between joins. A steady rate keeps the number of idle connections steady.
	visitInterval = 5 * time.Second
	// warmUp is how long hosts come and go before samples count. It covers the retention and idle timeouts.
	warmUp      = 3 * time.Minute
	stepTimeout = 3 * time.Minute
)

// soak is one run. Its methods fail through package must.
type soak struct {
	*harness.Cluster
	began    time.Time
	duration time.Duration
	load     *harness.Load
}

func (s *soak) log(format string, args ...any) {
	fmt.Printf("%7s %s\n", time.Since(s.began).Round(time.Second), fmt.Sprintf(format, args...))
}

func (s *soak) run(ctx context.Context) {
	s.start(ctx)
	filled := s.fillHistory(ctx)
	s.populate(ctx)
	traffic, stopTraffic := context.WithCancel(ctx)
	s.load = s.NewLoad(harness.NewLedger(), s.AgentAddresses())
	defer s.load.WaitConsumers()
	defer s.load.WaitProducers()
	defer stopTraffic()
	for i := range permanentAgents {
		s.load.Produce(traffic, harness.Producer{
			Topic: topic, Batch: 4, Size: 200, Every: 200 * time.Millisecond, Keys: 1000, Start: i, Patient: true,
		})
	}
	s.load.Consume(traffic, topic, "soak", 0)

	trends, verdict := judge(filled, s.churn(ctx))
	for _, t := range trends {
		fmt.Println(t)
	}
	must.Do(errors.Join(verdict, s.checkLedger(ctx)))
}

func (s *soak) start(ctx context.Context) {
	ctx, cancel := context.WithTimeout(ctx, stepTimeout)
	defer cancel()
	must.Do(s.Start(ctx))
	must.Do(s.AddAgents(ctx, 1))
	zero := durationpb.New(0)
	must.Do(s.API.UpdateSettings(ctx, &planev1.Settings{ReclaimAfter: zero, RebalanceDelay: zero, MoveCooldown: zero}))
}

// populate adds the other permanent agents and the topic, which would only have slowed the filling of the history.
func (s *soak) populate(ctx context.Context) {
	ctx, cancel := context.WithTimeout(ctx, stepTimeout)
	defer cancel()
	for len(s.Agents) < permanentAgents {
		must.Get(s.AddAgent(ctx, fmt.Sprintf("agent-%d", len(s.Agents)+1)))
	}
	must.Get(harness.Call(ctx, s.API, harness.Clients.CreateTopic, &planev1.CreateTopicRequest{
		Name: topic, Partitions: partitions, Retention: durationpb.New(retention), RequestId: topic,
	}))
	must.Do(s.API.AwaitOpen(ctx, topic))
}

// churn lets hosts join and leave until the run ends. It returns the samples from after the warm-up.
func (s *soak) churn(ctx context.Context) (samples []sample) {
	warm := time.Now().Add(warmUp)
	for host := 1; time.Since(s.began) < s.duration || len(samples) < minSamples; host++ {
		next := time.Now().Add(visitInterval)
		s.visit(ctx, fmt.Sprintf("visitor-%d", host))
		backoff.Sleep(ctx, time.Until(next))
		if host%hostsPerSample != 0 {
			continue
		}
		current := s.sample(ctx, fmt.Sprintf("profiles/%04d", host))
		s.log("host %d left: %s", host, current)
		if time.Now().After(warm) {
			samples = append(samples, current)
		}
	}
	return samples
}

// visit adds a host, waits until it owns its share of the partitions, and decommissions it.
func (s *soak) visit(ctx context.Context, name string) {
	ctx, cancel := context.WithTimeout(ctx, stepTimeout)
	defer cancel()
	visitor := must.Get(s.AddAgent(ctx, name))
	must.Do(harness.Poll(ctx, name+" owns its share", func() error {
		all, err := s.API.Assignments(ctx, topic)
		owned := slices.DeleteFunc(all, func(a *planev1.Assignment) bool { return a.GetOwner() != name })
		return errors.Join(err, harness.Check(len(owned) >= partitions/len(s.Agents), "it owns %d", len(owned)))
	}))
	backoff.Sleep(ctx, time.Second) // every agent forwards some records to it
	must.Get(harness.Call(ctx, s.API, harness.Clients.Decommission, &planev1.DecommissionRequest{Id: name}))
	must.Do(harness.Poll(ctx, name+" has left", func() error {
		members, err := s.API.Members(ctx)
		return errors.Join(err, harness.Check(members[name] == nil, "it is still a member"))
	}))
	must.Do(visitor.Stop(time.Minute))
	must.Do(os.RemoveAll(visitor.DataDir))
	s.Agents = s.Agents[:permanentAgents]
}

func (s *soak) checkLedger(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, stepTimeout)
	defer cancel()
	s.load.StopProducers()
	err := errors.Join(s.load.Drain(ctx), s.load.FindLost(ctx, s.API))
	tally := s.load.Ledger.Tally()
	s.log("%d records acknowledged, %d lost, %d redelivered", tally.Acknowledged, tally.Lost, tally.Duplicates)
	for _, fault := range slices.Concat(tally.Faults(), tally.Refused()) {
		err = errors.Join(err, errors.New(fault))
	}
	return err
}
