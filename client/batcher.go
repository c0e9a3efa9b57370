package client

import (
	"context"
	"sync"
	"sync/atomic"
	"time"

	"google.golang.org/protobuf/proto"

	nodev1 "github.com/naradctl/naradctl-plane/proto/naradnode/v1"
	planev1 "github.com/naradctl/naradctl-plane/proto/naradplane/v1"
)

const (
	// maxBatchRecords and maxBatchBytes bound a batch. A call that exceeds half of either limit is sent alone.
	maxBatchRecords = 1000
	maxBatchBytes   = 256 << 10
	// maxBatchDelay is how long a pending batch waits for the request in flight, in case its agent hangs.
	maxBatchDelay = 50 * time.Millisecond
)

// produceBatcher merges concurrent Produce calls into one request. It is the first of the three stages described
// under "Batching" in package nodeagent/dataplane.
type produceBatcher struct {
	mu sync.Mutex
	// pending has an entry for each destination with a request in flight.
	pending map[destination]*pendingBatch
}

// destination is a topic and the node to send to. An empty node means any node.
type destination struct{ topic, node string }

// pendingBatch collects the calls that arrive while a request is in flight.
type pendingBatch struct {
	calls   []*produceCall
	records int
	bytes   int
	overdue *time.Timer // flushes after maxBatchDelay; set with the first call
}

type produceCall struct {
	ctx  context.Context
	req  *nodev1.ProduceRequest
	send sendFunc
	done chan produceResult
}

type produceResult struct {
	err       error
	waitingAt string
}

// sendFunc sends one request.
type sendFunc func(ctx context.Context, req *nodev1.ProduceRequest, res *nodev1.ProduceResponse) error

func (c *produceCall) sendAlone() {
	var res nodev1.ProduceResponse
	err := c.send(c.ctx, c.req, &res)
	c.done <- produceResult{err, res.GetWaitingAt()}
}

// submit performs a call, alone or in a batch.
func (p *produceBatcher) submit(
	ctx context.Context, node string, req *nodev1.ProduceRequest, res *nodev1.ProduceResponse, send sendFunc,
) error {
	to := destination{req.GetTopic(), node}
	records, size := len(req.GetRecords()), proto.Size(req)
	if records == 0 || 2*records > maxBatchRecords || 2*size > maxBatchBytes || req.GetQueue() {
		return send(ctx, req, res)
	}
	p.mu.Lock()
	b, inFlight := p.pending[to]
	if !inFlight {
		p.pending[to] = &pendingBatch{}
		p.mu.Unlock()
		defer p.flush(to)
		return send(ctx, req, res)
	}
	if b.records+records > maxBatchRecords || b.bytes+size > maxBatchBytes {
		p.mu.Unlock()
		return send(ctx, req, res)
	}
	call := &produceCall{ctx: ctx, req: req, send: send, done: make(chan produceResult, 1)}
	b.calls = append(b.calls, call)
	b.records += records
	b.bytes += size
	if b.overdue == nil {
		b.overdue = time.AfterFunc(maxBatchDelay, func() { p.flush(to) })
	}
	p.mu.Unlock()

	select {
	case result := <-call.done:
		if result.err == nil {
			res.Accepted, res.WaitingAt = uint32(records), result.waitingAt
		}
		return result.err
	case <-ctx.Done():
		return &UnreachableError{Party: "agent", cause: ctx.Err()}
	}
}

// flush sends the destination's pending batch in the background.
func (p *produceBatcher) flush(to destination) {
	p.mu.Lock()
	defer p.mu.Unlock()
	b := p.pending[to]
	if b == nil {
		return
	}
	if len(b.calls) == 0 {
		delete(p.pending, to)
		return
	}
	b.overdue.Stop()
	p.pending[to] = &pendingBatch{}
	go func() {
		defer p.flush(to)
		b.send()
	}()
}

// send performs the calls as one request, which is cancelled once all of them are.
func (b *pendingBatch) send() {
	first := b.calls[0]
	if len(b.calls) == 1 {
		first.sendAlone()
		return
	}
	ctx, cancel := context.WithCancel(context.WithoutCancel(first.ctx))
	defer cancel()
	var cancelled atomic.Int64
	req := &nodev1.ProduceRequest{Topic: first.req.GetTopic(), Records: make([]*nodev1.ProduceRecord, 0, b.records)}
	for _, call := range b.calls {
		req.Records = append(req.Records, call.req.GetRecords()...)
		defer context.AfterFunc(call.ctx, func() {
			if cancelled.Add(1) == int64(len(b.calls)) {
				cancel()
			}
		})()
	}
	var res nodev1.ProduceResponse
	err := first.send(ctx, req, &res)
	for _, call := range b.calls {
		if ReasonOf(err) == planev1.ErrorReason_ERROR_REASON_INVALID {
			go call.sendAlone() // one invalid record must not fail the other calls
		} else {
			call.done <- produceResult{err, res.GetWaitingAt()}
		}
	}
}
