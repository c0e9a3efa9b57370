package main

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"sync"
	"time"

	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/naradctl/naradctl-plane/internal/backoff"
	"github.com/naradctl/naradctl-plane/internal/cluster"
	"github.com/naradctl/naradctl-plane/nodeagent/dataplane"
	nodev1 "github.com/naradctl/naradctl-plane/proto/naradnode/v1"
	"github.com/naradctl/naradctl-plane/test/rig/harness"
)

const (
	probeInterval = 500 * time.Millisecond
	probeTimeout  = 4 * time.Second
	// A probe's value is a ledger header followed by the index of the partition that it is meant for. Its size tells it
	// apart from the load's records.
	probeSize = headSize + 4
)

// prober writes to every partition and reads the records back, as a client does. It uses nothing that the cluster
// reports about itself. Follower topics take no writes and are audited at the end of the run instead.
type prober struct {
	mu     sync.Mutex
	lastOK map[string]time.Time // by partition name
	// lastError holds the last error of each kind of call, to explain a violation.
	lastError sync.Map
}

func (p *prober) succeeded(partition string) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.lastOK == nil {
		p.lastOK = map[string]time.Time{}
	}
	p.lastOK[partition] = time.Now()
}

func (p *prober) failed(call string, err error) {
	if err != nil {
		p.lastError.Store(call, fmt.Sprintf("%s: %v", time.Now().Format(time.TimeOnly), err))
	}
}

func (p *prober) results() map[string]time.Time {
	p.mu.Lock()
	defer p.mu.Unlock()
	return maps.Clone(p.lastOK)
}

// writable returns the partition counts of the log topics that take writes.
func (r *run) writable() map[string]uint32 {
	topics := map[string]uint32{"orders": orders, "single": single}
	if r.Outages {
		topics[fragile] = 1
	}
	return topics
}

// probe runs the prober until ctx ends. It goes through every agent independently, so that one hung or unreachable
// agent does not make the others' partitions look down.
func (r *run) probe(ctx context.Context) {
	var loops sync.WaitGroup
	defer loops.Wait()
	started := map[*daemon]bool{}
	for ctx.Err() == nil {
		for _, d := range r.daemons(func(d *daemon) bool { return d.agent && !started[d] }) {
			started[d] = true
			for topic, partitions := range r.writable() {
				loops.Go(func() { r.repeat(ctx, d, r.probeWriter(topic, partitions)) })
				loops.Go(func() { r.repeat(ctx, d, r.probeReader(topic)) })
			}
			if r.Outages {
				loops.Go(func() { r.repeat(ctx, d, r.serviceProber(d.Name)) })
			}
		}
		backoff.Sleep(ctx, probeInterval)
	}
}

// probeFunc makes one attempt through the agent at address. It reports whether to continue without a pause.
type probeFunc func(ctx context.Context, address string) (more bool)

// repeat calls fn until ctx ends or the agent has left.
func (r *run) repeat(ctx context.Context, d *daemon, fn probeFunc) {
	for ctx.Err() == nil {
		r.mu.Lock()
		address, member := d.Address, slices.Contains(r.mu.daemons, d)
		r.mu.Unlock()
		if !member {
			return
		}
		attempt, cancel := context.WithTimeout(ctx, probeTimeout)
		more := fn(attempt, address)
		cancel()
		if !more {
			backoff.Sleep(ctx, probeInterval)
		}
	}
}

func (r *run) probeWriter(topic string, partitions uint32) probeFunc {
	keys := map[uint32][]byte{}
	for i := 0; len(keys) < int(partitions); i++ {
		key := fmt.Appendf(nil, "probe-%d", i)
		keys[dataplane.PartitionOf(key, partitions)] = key
	}
	// The load's consumers receive probes too, so the ledger has to know their producer.
	producer := r.ledger.Open(topic)
	var seq uint64
	return func(ctx context.Context, address string) bool {
		req := &nodev1.ProduceRequest{Topic: topic}
		for index, key := range keys {
			value := binary.BigEndian.AppendUint32(harness.Value(make([]byte, headSize), producer, seq), index)
			req.Records = append(req.Records, &nodev1.ProduceRecord{Key: key, Value: value})
			seq++
		}
		_, err := r.cluster.Data(address).Produce(ctx, req)
		r.prober.failed("produce to "+topic, err) // only reading it back counts as success
		return false
	}
}

func (r *run) probeReader(topic string) probeFunc {
	const batch = 300
	return func(ctx context.Context, address string) bool {
		data := r.cluster.Data(address)
		res, err := data.Consume(ctx, &nodev1.ConsumeRequest{
			Topic: topic, Group: "prober", MaxRecords: batch, VisibilityTimeout: durationpb.New(probeTimeout),
		})
		r.prober.failed("consume from "+topic, err)
		if missed := res.GetUnavailable(); len(missed) > 0 {
			r.prober.failed("consume from part of "+topic, errors.New(strings.Join(missed, "; ")))
		}
		if err != nil || len(res.GetRecords()) == 0 {
			return false
		}
		ack := &nodev1.AckRequest{Topic: topic}
		for _, record := range res.GetRecords() {
			ack.Receipts = append(ack.Receipts, record.GetReceipt())
			// A probe that was rerouted to another partition proves nothing about its own.
			if v := record.GetValue(); len(v) == probeSize &&
				binary.BigEndian.Uint32(v[headSize:]) == record.GetPartition() {
				r.prober.succeeded(cluster.FormatPartition(topic, record.GetPartition()))
			}
		}
		acking, cancel := context.WithTimeout(context.WithoutCancel(ctx), probeTimeout)
		defer cancel()
		_, _ = data.Ack(acking, ack) // otherwise they are redelivered
		return len(ack.Receipts) == batch
	}
}
