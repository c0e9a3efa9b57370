// Package workload runs produce and consume benchmarks against any log. The product and its rivals share it, so that
// the same code measures all of them.
package workload

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"strconv"
	"sync"
	"sync/atomic"
	"time"
)

// Log is the system under test. Its methods are called concurrently; worker identifies the caller.
type Log interface {
	// Produce returns when the records are durable.
	Produce(ctx context.Context, worker int, records [][]byte) error
	// Consume waits for up to max records, and returns them with a function that acknowledges them.
	Consume(ctx context.Context, worker, max int) (records [][]byte, ack func(context.Context) error, err error)
}

// Spec is one measurement.
type Spec struct {
	// Kind is produce, flow, backlog or delay.
	Kind string
	// Producers produce Batch records of Size bytes at a time.
	Producers, Batch, Size int
	// Consumers consume up to Fetch records at a time.
	Consumers, Fetch int
	// For is the duration of the measurement. A backlog uses Records instead.
	For     time.Duration
	Records int
}

const (
	// window limits the unconsumed records in a flow.
	window = 10_000
	// delayEvery is the interval between records in a delay measurement.
	delayEvery = 5 * time.Millisecond
	warmUp     = 500 * time.Millisecond
	stamp      = 16 // size of the timestamp that starts each record
)

type run struct {
	Spec
	log    Log
	tokens chan struct{} // of a flow; nil for no bound
	count  atomic.Int64

	mu   sync.Mutex
	took []time.Duration
	errs []error
}

// Run performs one measurement.
func Run(ctx context.Context, s Spec, l Log) (Result, error) {
	r := &run{Spec: s, log: l}
	switch s.Kind {
	case "produce":
		warm := &run{Spec: s, log: l}
		within(ctx, warmUp, func(ctx context.Context) { warm.produce(ctx, 0, true) })
		return r.result(within(ctx, s.For, func(ctx context.Context) { r.produce(ctx, 0, true) }))
	case "flow":
		r.tokens = make(chan struct{}, window)
		return r.result(within(ctx, s.For, func(ctx context.Context) {
			r.both(ctx, func(ctx context.Context) { r.produce(ctx, 0, false) })
		}))
	case "delay":
		return r.result(within(ctx, s.For, func(ctx context.Context) { r.both(ctx, r.trickle) }))
	case "backlog":
		r.produce(ctx, s.Records, false)
		return r.result(within(ctx, time.Hour, func(ctx context.Context) { r.consume(ctx, s.Records) }))
	}
	return Result{}, fmt.Errorf("%q is none of produce, flow, backlog, delay", s.Kind)
}

// within runs fn with a timeout and returns the elapsed time.
func within(ctx context.Context, d time.Duration, fn func(context.Context)) time.Duration {
	ctx, cancel := context.WithTimeout(ctx, d)
	defer cancel()
	began := time.Now()
	fn(ctx)
	return time.Since(began)
}

func (r *run) both(ctx context.Context, produce func(context.Context)) {
	var wg sync.WaitGroup
	wg.Go(func() { produce(ctx) })
	wg.Go(func() { r.consume(ctx, 0) })
	wg.Wait()
}

func (r *run) result(took time.Duration) (Result, error) {
	if err := errors.Join(r.errs...); err != nil || r.count.Load() == 0 || len(r.took) == 0 {
		return Result{}, fmt.Errorf("%s: %d records: %w", r.Kind, r.count.Load(), err)
	}
	return resultOf(int(r.count.Load()), took, r.took), nil
}

func (r *run) failed(err error) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.errs = append(r.errs, err)
}

func (r *run) note(took []time.Duration) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.took = append(r.took, took...)
}

// record returns random text that starts with a timestamp.
func record(size int) []byte {
	b := fmt.Appendf(make([]byte, 0, size), "%0*x", stamp, time.Now().UnixNano())
	for n := rand.Uint64(); len(b) < size; n = n*6364136223846793005 + 1442695040888963407 {
		b = append(b, 'a'+byte(n>>60))
	}
	return b
}

func age(record []byte) time.Duration {
	n, err := strconv.ParseInt(string(record[:stamp]), 16, 64)
	if err != nil {
		return 0
	}
	return time.Since(time.Unix(0, n))
}

// produce runs the producers until ctx ends or total records were sent; zero means no limit. If counts is set, their
// requests are the measured operations.
func (r *run) produce(ctx context.Context, total int, counts bool) {
	var claimed atomic.Int64
	var wg sync.WaitGroup
	for w := range r.Producers {
		wg.Go(func() {
			var took []time.Duration
			for ctx.Err() == nil && (total == 0 || claimed.Add(int64(r.Batch)) <= int64(total)) {
				batch := make([][]byte, r.Batch)
				for i := range batch {
					batch[i] = record(r.Size)
					if r.tokens != nil {
						select {
						case r.tokens <- struct{}{}:
						case <-ctx.Done():
						}
					}
				}
				began := time.Now()
				if err := r.log.Produce(context.WithoutCancel(ctx), w, batch); err != nil {
					r.failed(fmt.Errorf("produce: %w", err))
					return
				}
				if counts {
					took = append(took, time.Since(began))
					r.count.Add(int64(r.Batch))
				}
			}
			r.note(took)
		})
	}
	wg.Wait()
}

// trickle sends one record after the other, slowly.
func (r *run) trickle(ctx context.Context) {
	t := time.NewTicker(delayEvery)
	defer t.Stop()
	for {
		select {
		case <-ctx.Done():
			return
		case <-t.C:
		}
		if err := r.log.Produce(context.WithoutCancel(ctx), 0, [][]byte{record(r.Size)}); err != nil {
			r.failed(fmt.Errorf("produce: %w", err))
			return
		}
	}
}

// consume runs the consumers until ctx ends or total records are acknowledged; zero is no bound.
func (r *run) consume(ctx context.Context, total int) {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	var wg sync.WaitGroup
	for w := range r.Consumers {
		wg.Go(func() {
			var took []time.Duration
			for ctx.Err() == nil {
				records, ack, err := r.log.Consume(ctx, w, r.Fetch)
				if ctx.Err() != nil {
					break
				}
				if err != nil {
					r.failed(fmt.Errorf("consume: %w", err))
					return
				}
				if len(records) == 0 {
					continue
				}
				took = append(took, age(records[0]))
				if err := ack(context.WithoutCancel(ctx)); err != nil {
					r.failed(fmt.Errorf("acknowledge: %w", err))
					return
				}
				for range min(len(records), len(r.tokens)) {
					<-r.tokens
				}
				if n := r.count.Add(int64(len(records))); total > 0 && n >= int64(total) {
					cancel()
				}
			}
			r.note(took)
		})
	}
	wg.Wait()
}

// Result counts calls or records. With consumers it counts acknowledged records, and otherwise produced ones. Latencies
// are in milliseconds, per call or from producer to consumer.
type Result struct {
	Count     int     `json:"count"`
	PerSecond float64 `json:"per_second"`
	P50       float64 `json:"p50_ms"`
	P99       float64 `json:"p99_ms"`
}

func resultOf(count int, elapsed time.Duration, took []time.Duration) Result {
	slices.Sort(took)
	at := func(q float64) float64 { return float64(took[min(len(took)-1, int(q*float64(len(took))))]) / 1e6 }
	return Result{Count: count, PerSecond: float64(count) / elapsed.Seconds(), P50: at(0.5), P99: at(0.99)}
}

// Hammer calls fn from a number of clients for a while. fn gets the client's number.
func Hammer(
	ctx context.Context, clients int, d time.Duration, fn func(ctx context.Context, client int) error,
) (Result, error) {
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	took := make([][]time.Duration, clients)
	var wg sync.WaitGroup
	began := time.Now()
	for i := range clients {
		wg.Go(func() {
			// Let the last call finish, because a cancelled call has an unknown outcome.
			for time.Since(began) < d {
				start := time.Now()
				if err := fn(ctx, i); err != nil {
					cancel(err)
					return
				}
				took[i] = append(took[i], time.Since(start))
			}
		})
	}
	wg.Wait()
	elapsed := time.Since(began)
	if err := context.Cause(ctx); err != nil {
		return Result{}, err
	}
	all := slices.Concat(took...)
	if len(all) == 0 {
		return Result{}, errors.New("no call was answered")
	}
	return resultOf(len(all), elapsed, all), nil
}

// Streams tracks the watches of one process. It prints "open" once all are open, and "<revision> <Unix nanoseconds>"
// when the last of them receives a revision.
type Streams struct {
	n  int
	mu sync.Mutex
	// open and have count streams.
	open int
	have map[uint64]int
}

// NewStreams returns a tracker for n streams.
func NewStreams(n int) *Streams { return &Streams{n: n, have: map[uint64]int{}} }

// Opened records that a stream is open.
func (s *Streams) Opened() {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.open++; s.open == s.n {
		fmt.Println("open")
	}
}

// Arrived records that a stream has received a revision.
func (s *Streams) Arrived(revision uint64) {
	now := time.Now()
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.have[revision]++; s.have[revision] == s.n {
		fmt.Println(revision, now.UnixNano())
		delete(s.have, revision)
	}
}
