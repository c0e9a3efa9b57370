package client

import (
	"context"
	"errors"
	"maps"
	"slices"
	"sync"
	"time"

	"connectrpc.com/connect/v2"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/durationpb"

	nodev1 "github.com/naradctl/naradctl-plane/proto/naradnode/v1"
	"github.com/naradctl/naradctl-plane/proto/naradnode/v1/nodev1connect"
)

const (
	// An agent that has not answered a Produce after probeAfter is probed, and is hung if the probe gets no answer
	// within probeTimeout. A plain timeout would also resend, and so duplicate, the records of a merely busy agent.
	probeAfter   = 200 * time.Millisecond
	probeTimeout = 800 * time.Millisecond
	// hungFor is how long a hung agent is tried last.
	hungFor = 5 * time.Second
	// lateAnswerTimeout is how long the answer to a timed-out Consume is still awaited.
	lateAnswerTimeout = time.Minute
)

var errHung = errors.New("the agent does not respond")

// hungAgents remembers the agents that recently stopped responding. It is safe for concurrent use.
type hungAgents struct {
	mu    sync.Mutex
	since map[string]time.Time
}

func (h *hungAgents) add(address string) {
	h.mu.Lock()
	defer h.mu.Unlock()
	if h.since == nil {
		h.since = map[string]time.Time{}
	}
	h.since[address] = time.Now()
}

func (h *hungAgents) list() []string {
	h.mu.Lock()
	defer h.mu.Unlock()
	if len(h.since) == 0 {
		return nil
	}
	maps.DeleteFunc(h.since, func(_ string, t time.Time) bool { return time.Since(t) > hungFor })
	return slices.Collect(maps.Keys(h.since))
}

// hungLast moves hung agents to the end, except one to which the request's keys are pinned.
func (c *Client) hungLast(addresses []string, req proto.Message) []string {
	hung := c.hung.list()
	if len(hung) == 0 {
		return addresses
	}
	var pinned string
	if p, ok := req.(*nodev1.ProduceRequest); ok {
		pinned, _ = c.routes.keyAddresses(p)
	}
	var first, last []string
	for _, a := range addresses {
		if a != pinned && slices.Contains(hung, a) {
			last = append(last, a)
		} else {
			first = append(first, a)
		}
	}
	return append(first, last...)
}

// attemptAgent sends one request to one agent. last means that no other agent is left to try.
func (c *Client) attemptAgent(
	ctx context.Context, address string, last bool, spec connect.Spec, req, res proto.Message,
) error {
	switch r := req.(type) {
	case *nodev1.ConsumeRequest:
		err := c.attemptConsume(ctx, address, last, spec, r, res)
		c.routes.consumed(r, res.(*nodev1.ConsumeResponse), err)
		return err
	case *nodev1.ProduceRequest:
		req = c.queueIfOwnerHung(r)
		if !last {
			watched, abandon := context.WithCancelCause(ctx)
			defer abandon(nil)
			defer time.AfterFunc(probeAfter, func() { c.probe(watched, address, r, abandon) }).Stop()
			ctx = watched
		}
	}
	err := c.agents.Conns.At(address).Call(ctx, c.attemptTimeout(req), spec, req, res)
	if err != nil && context.Cause(ctx) == errHung {
		return errHung
	}
	return err
}

// probe abandons a slow Produce if its agent is hung.
func (c *Client) probe(ctx context.Context, address string, req *nodev1.ProduceRequest, abandon func(error)) {
	if pinned, _ := c.routes.keyAddresses(req); pinned == address {
		return // key order: another agent would overtake the records queued at this one
	}
	if c.agents.Conns.Hangs(ctx, address, probeTimeout) {
		c.hung.add(address)
		abandon(errHung)
	}
}

// queueIfOwnerHung returns req with Queue set if the records' owner may be a hung agent. The next agent then queues the
// records instead of waiting for the same owner.
func (c *Client) queueIfOwnerHung(req *nodev1.ProduceRequest) *nodev1.ProduceRequest {
	hung := c.hung.list()
	if len(hung) == 0 {
		return req
	}
	if _, owner := c.routes.keyAddresses(req); owner != "" && !slices.Contains(hung, owner) {
		return req
	}
	return &nodev1.ProduceRequest{Topic: req.GetTopic(), Records: req.GetRecords(), Near: req.GetNear(), Queue: true}
}

// attemptConsume sends a Consume to one agent. A call that times out is not cancelled, because a hung agent may still
// reserve records for it. The late answer is awaited in the background, and its records are released.
func (c *Client) attemptConsume(
	ctx context.Context, address string, last bool, spec connect.Spec, req *nodev1.ConsumeRequest, res proto.Message,
) error {
	agent, timeout := c.agents.Conns.At(address), c.attemptTimeout(req)
	if info, ok := connect.CallInfoForClientContext(ctx); ok && info.RequestHeader().Len() > 0 {
		return agent.Call(ctx, timeout, spec, req, res) // the caller's headers must not be used after it returns
	}
	req = proto.CloneOf(req)
	detached, cancel := context.WithTimeout(context.Background(), timeout+lateAnswerTimeout)
	defer context.AfterFunc(ctx, cancel)()
	var answer nodev1.ConsumeResponse
	answered, abandoned := make(chan error), make(chan struct{})
	go func() {
		defer cancel()
		select {
		case answered <- agent.Call(detached, 0, spec, req, &answer):
		case <-abandoned:
			release(detached, agent, req.GetTopic(), answer.GetRecords())
		}
	}()
	patience, giveUp := context.WithTimeout(context.Background(), timeout)
	defer giveUp()
	if !last && req.GetWait().AsDuration() > pollProbeInterval {
		defer time.AfterFunc(pollProbeInterval, func() { c.monitorPoll(patience, address, giveUp) }).Stop()
	}
	select {
	case err := <-answered:
		moveFields(res, &answer)
		return err
	case <-patience.Done():
		close(abandoned)
		stop := context.AfterFunc(c.routes.ctx, cancel) // Close ends the wait
		context.AfterFunc(detached, func() { stop() })
		c.hung.add(address)
		return errHung
	}
}

// moveFields sets the fields of dst to those of src without copying the records.
func moveFields(dst, src proto.Message) {
	for field, value := range src.ProtoReflect().Range {
		dst.ProtoReflect().Set(field, value)
	}
}

// release shortens the records' reservations to one second, so that the group soon receives the records again. If the
// call fails, the reservations expire as usual.
func release(ctx context.Context, agent connect.Transport, topic string, records []*nodev1.ConsumedRecord) {
	req := &nodev1.ExtendRequest{Topic: topic, VisibilityTimeout: durationpb.New(time.Second)}
	for _, r := range records {
		req.Receipts = append(req.Receipts, r.GetReceipt())
	}
	if len(records) > 0 {
		_, _ = nodev1connect.NewDataServiceClient(connect.NewClient(agent)).Extend(ctx, req)
	}
}
