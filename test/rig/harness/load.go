package harness

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"sync"
	"sync/atomic"
	"time"

	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/naradctl/naradctl-plane/client"
	"github.com/naradctl/naradctl-plane/internal/backoff"
	nodev1 "github.com/naradctl/naradctl-plane/proto/naradnode/v1"
)

// Load runs producers and consumers over a changing list of agents.
type Load struct {
	Ledger    *Ledger
	dialer    *Dialer
	agents    atomic.Pointer[[]string]
	producers sync.WaitGroup
	consumers sync.WaitGroup
	stopOnce  sync.Once
	stopping  chan struct{}
	failures  atomic.Int64
}

// Failures returns the number of requests that have failed, including those that then succeeded on another agent.
func (l *Load) Failures() int64 { return l.failures.Load() }

// NewLoad returns a load over agents.
func (d *Dialer) NewLoad(l *Ledger, agents []string) *Load {
	load := &Load{Ledger: l, dialer: d, stopping: make(chan struct{})}
	load.SetAgents(agents)
	return load
}

// SetAgents replaces the addresses that clients know.
func (l *Load) SetAgents(agents []string) { l.agents.Store(&agents) }

// agent returns the address for an attempt.
func (l *Load) agent(n int) string {
	agents := *l.agents.Load()
	return agents[n%len(agents)]
}

// Producer describes one producer.
type Producer struct {
	Topic string
	// Batch is the number of records of a request; Size that of a value, at least 12 bytes.
	Batch, Size int
	// Pause is the wait between requests. Every is an alternative: the minimum interval between their starts.
	Pause, Every time.Duration
	// Keys is the number of keys to cycle through; zero sends none.
	Keys uint64
	// Records limits the number of records; with zero the producer runs until StopProducers.
	Records uint64
	// Start is the index of the first agent to try.
	Start int
	// Patient retries after backpressure, with the delay that the agent asks for, instead of counting a failure.
	Patient bool
	// Random fills the values with data that cannot be compressed. Otherwise they are mostly zeros.
	Random bool
}

// Produce runs a producer until it is done, ctx ends or StopProducers is called.
func (l *Load) Produce(ctx context.Context, p Producer) {
	l.producers.Go(func() { l.produce(ctx, p) })
}

func (l *Load) produce(ctx context.Context, p Producer) {
	id := l.Ledger.Open(p.Topic)
	agent := p.Start
	for seq := uint64(0); p.Records == 0 || seq < p.Records; {
		n := uint64(p.Batch)
		if p.Records > 0 {
			n = min(n, p.Records-seq)
		}
		req := &nodev1.ProduceRequest{Topic: p.Topic}
		block := make([]byte, int(n)*p.Size)
		if p.Random {
			_, _ = rand.Read(block) // it never fails
		}
		for i := range n {
			r := &nodev1.ProduceRecord{Value: Value(block[int(i)*p.Size:int(i+1)*p.Size:int(i+1)*p.Size], id, seq+i)}
			if p.Keys > 0 {
				// The partition sizes in bad-day.md depend on these keys.
				r.Key = fmt.Appendf(nil, "fill-%d", (seq+i)%p.Keys)
			}
			req.Records = append(req.Records, r)
		}
		start := time.Now()
		var err error
		if agent, err = l.sendPatiently(ctx, agent, req, p.Patient); err == nil {
			l.Ledger.Acknowledged(id, seq, seq+n, time.Since(start))
		} else if ctx.Err() == nil {
			l.Ledger.ProduceFailed(err.Error())
		}
		seq += n
		pause := p.Pause
		if p.Every > 0 {
			pause = p.Every - time.Since(start)
		}
		select {
		case <-ctx.Done():
			return
		case <-l.stopping:
			return
		case <-time.After(pause):
		}
	}
}

// sendPatiently calls send. If patient is set, it retries as long as the error has a retry delay.
func (l *Load) sendPatiently(ctx context.Context, agent int, req *nodev1.ProduceRequest, patient bool) (int, error) {
	for {
		next, err := l.send(ctx, agent, req)
		wait := client.DetailOf(err).GetRetryAfter().AsDuration()
		if !patient || wait <= 0 {
			return next, err
		}
		if !backoff.Sleep(ctx, wait) {
			return next, ctx.Err()
		}
		agent = next
	}
}

// send tries each agent once, then fails; the next request begins at the agent that answered.
func (l *Load) send(ctx context.Context, agent int, req *nodev1.ProduceRequest) (int, error) {
	var last error
	for range *l.agents.Load() {
		attempt, cancel := context.WithTimeout(ctx, 10*time.Second)
		_, err := l.dialer.Data(l.agent(agent)).Produce(attempt, req)
		cancel()
		if err == nil {
			return agent, nil
		}
		l.failures.Add(1)
		last = fmt.Errorf("%s: %w", l.agent(agent), err)
		agent++
		if ctx.Err() != nil {
			break
		}
	}
	return agent, last
}

// Consume runs a consumer of a topic until ctx ends.
func (l *Load) Consume(ctx context.Context, topic, group string, start int) {
	l.consumers.Go(func() {
		agent := start
		for ctx.Err() == nil {
			if err := l.consumeOnce(ctx, l.agent(agent), topic, group); err != nil {
				l.failures.Add(1)
				agent++
				backoff.Sleep(ctx, 20*time.Millisecond)
			}
		}
	})
}

func (l *Load) consumeOnce(ctx context.Context, address, topic, group string) error {
	attempt, cancel := context.WithTimeout(ctx, 15*time.Second)
	defer cancel()
	data := l.dialer.Data(address)
	resp, err := data.Consume(attempt, &nodev1.ConsumeRequest{
		Topic: topic, Group: group, MaxRecords: 2000, MaxBytes: 2 << 20,
		Wait: durationpb.New(500 * time.Millisecond), VisibilityTimeout: durationpb.New(10 * time.Second),
	})
	if err != nil {
		return err
	}
	receipts := make([]string, 0, len(resp.GetRecords()))
	for _, r := range resp.GetRecords() {
		l.Ledger.Delivered(r.GetValue())
		receipts = append(receipts, r.GetReceipt())
	}
	if len(receipts) == 0 {
		return nil
	}
	// A refused receipt causes a redelivery, which the ledger counts.
	_, err = data.Ack(attempt, &nodev1.AckRequest{Topic: topic, Receipts: receipts})
	return err
}

// WaitProducers waits until bounded producers are done.
func (l *Load) WaitProducers() { l.producers.Wait() }

// StopProducers ends all producers after their present request.
func (l *Load) StopProducers() {
	l.stopOnce.Do(func() { close(l.stopping) })
	l.producers.Wait()
}

// Drain waits until every acknowledged record was delivered, or ctx ends.
func (l *Load) Drain(ctx context.Context) error {
	err := Poll(ctx, "every acknowledged record is delivered", func() error {
		n := l.Ledger.Outstanding()
		return Check(n == 0, "%d are not", n)
	})
	if errors.Is(err, context.DeadlineExceeded) {
		return fmt.Errorf("timed out waiting until %w", err)
	}
	return err
}

// WaitConsumers waits until consumers have ended, after their ctx has.
func (l *Load) WaitConsumers() { l.consumers.Wait() }
