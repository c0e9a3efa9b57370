package dataplane

import (
	"context"
	"fmt"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/naradctl/naradctl-plane/internal/cluster"
	"github.com/naradctl/naradctl-plane/internal/extension"
	"github.com/naradctl/naradctl-plane/internal/faults"
	nodev1 "github.com/naradctl/naradctl-plane/proto/naradnode/v1"
	"github.com/naradctl/naradctl-plane/transfer/store"
)

// dataHandler serves DataService.
type dataHandler struct {
	s *Service
	// served is set if a real server calls the handler, which may then block in wall-clock time.
	served bool
}

// Produce accepts records.
func (h dataHandler) Produce(ctx context.Context, req *nodev1.ProduceRequest) (*nodev1.ProduceResponse, error) {
	if err := validateProduce(req); err != nil {
		return nil, err
	}
	if err := h.s.deps.Allow(ctx, true, req.GetTopic()); err != nil {
		return nil, err
	}
	began := h.s.deps.Now()
	// Count the request before the admission check. Otherwise Accepting could miss an admitted request.
	h.s.accepting.Add(1)
	if err := h.s.deps.AcceptsProduce(); err != nil {
		h.s.accepting.Add(-1)
		if h.served && cluster.ReasonOf(err) == cluster.ReasonBlocked {
			h.s.waitForQueuedKeys(ctx, req)
		}
		return nil, err
	}
	defer h.s.accepting.Add(-1)
	queued, err := h.s.produce(ctx, req)
	if err != nil {
		return nil, err
	}
	// A drain has stopped waiting for a request this slow, so the node may leave without delivering its queue.
	if queued && h.s.deps.Now().Sub(began) >= extension.DrainTimeout && h.s.deps.AcceptsProduce() != nil {
		return nil, fmt.Errorf("the node was drained during the request: %w", context.DeadlineExceeded)
	}
	res := &nodev1.ProduceResponse{Accepted: uint32(len(req.GetRecords()))}
	if queued {
		res.WaitingAt = string(h.s.deps.Self)
	}
	return res, nil
}

// Accepting reports whether a client's produce request is in progress that may still add to the queue.
func (s *Service) Accepting() bool { return s.accepting.Load() > 0 }

// produce accepts records and reports whether any of them were queued.
func (s *Service) produce(ctx context.Context, req *nodev1.ProduceRequest) (queued bool, err error) {
	now := s.deps.RecordClock().UnixMilli()
	records := make([]store.Record, len(req.GetRecords()))
	for i, r := range req.GetRecords() {
		records[i] = store.Record{Time: now, Key: r.GetKey(), Value: r.GetValue()}
	}
	topic, err := s.router.Await(ctx, req.GetTopic())
	if err != nil {
		return false, err
	}
	if topic.Follows {
		parent, _ := s.router.TopicByID(topic.Parent)
		return false, cluster.Invalid("topic", "%s is a read-only follower of %s: produce to that topic",
			topic.Name, parent.Name)
	}
	near := cluster.NodeID("")
	if req.GetNear() {
		near = s.deps.Self
	}
	return s.accept(ctx, topic.ID, records, near, req.GetQueue())
}

// queuePoll is how often waitForQueuedKeys checks the queue.
const queuePoll = 2 * time.Millisecond

// waitForQueuedKeys waits until nothing is queued for the partitions of the request's keys. Key order: the client will
// retry at another agent, and must not overtake the records accepted here.
func (s *Service) waitForQueuedKeys(ctx context.Context, req *nodev1.ProduceRequest) {
	t, _ := s.router.Topic(req.GetTopic())
	end := time.Now().Add(keyOrderTimeout)
	for _, r := range req.GetRecords() {
		if len(r.GetKey()) == 0 || t.Partitions == 0 {
			continue
		}
		p := cluster.PartitionID{Topic: t.ID, Index: PartitionOf(r.GetKey(), t.Partitions)}
		for !s.in.idle(p) && time.Now().Before(end) && wait(ctx, s.life.Done(), time.Now().Add(queuePoll)) {
		}
	}
}

func validateProduce(req *nodev1.ProduceRequest) error {
	if err := cluster.ValidateTopicName(req.GetTopic()); err != nil {
		return err
	}
	if len(req.GetRecords()) == 0 {
		return cluster.Invalid("records", "at least one record is needed")
	}
	if n := len(req.GetRecords()); n > MaxProduceRecords {
		return cluster.Invalid("records", "%d records; at most %d are allowed in one request", n, MaxProduceRecords)
	}
	for i, r := range req.GetRecords() {
		if n := len(r.GetKey()); n > cluster.MaxKeyBytes {
			return cluster.Invalid(fmt.Sprintf("records[%d].key", i), "%d bytes; at most %d are allowed",
				n, cluster.MaxKeyBytes)
		}
		if n := len(r.GetKey()) + len(r.GetValue()); n > cluster.MaxRecordBytes {
			return cluster.Invalid(fmt.Sprintf("records[%d].value", i),
				"key and value have %d bytes; at most %d are allowed", n, cluster.MaxRecordBytes)
		}
	}
	if n := proto.Size(req); n > MaxProduceBytes {
		return cluster.Invalid("records", "the request has %d bytes; at most %d are allowed", n, MaxProduceBytes)
	}
	return nil
}

// Produce accepts records from the agent itself, such as salvaged ones. It keeps their timestamps and ignores their
// offsets, and works even if the agent refuses clients. Records are accepted in batches of about MaxProduceBytes, so a
// prefix may have been accepted after an error. Oversized records are INVALID.
//
// The topic is given by ID, because its name may have been reused. An unknown topic is NOT_FOUND.
//
// Records for a following topic are dropped: its partitions copy what they lack from the parent.
func (s *Service) Produce(ctx context.Context, topic cluster.TopicID, records []store.Record) error {
	if t, ok := s.router.TopicByID(topic); ok && t.Follows {
		return nil
	}
	for i := range records {
		if r := &records[i]; len(r.Key) > cluster.MaxKeyBytes || len(r.Key)+len(r.Value) > cluster.MaxRecordBytes {
			return cluster.Invalid(fmt.Sprintf("records[%d]", i), "the record exceeds the limits of key and value")
		}
	}
	for len(records) > 0 {
		n, size := 0, 0
		for n < len(records) && (n == 0 || size+len(records[n].Key)+len(records[n].Value) <= MaxProduceBytes) {
			size += len(records[n].Key) + len(records[n].Value)
			n++
		}
		if _, err := s.accept(ctx, topic, records[:n], "", false); err != nil {
			return err
		}
		records = records[n:]
	}
	return nil
}

// accept makes records durable, all or none, and reports whether any were queued. Records without a key prefer the
// partitions of node near. queueOnly skips the direct append.
func (s *Service) accept(
	ctx context.Context, topic cluster.TopicID, records []store.Record, near cluster.NodeID, queueOnly bool,
) (queued bool, err error) {
	if err := s.enter(); err != nil {
		return false, err
	}
	defer s.leave()
	if err := ctx.Err(); err != nil {
		return false, err
	}
	if err := s.disk.check(); err != nil {
		return false, err
	}
	if err := s.checkQueueSpace(); err != nil {
		return false, err
	}
	if s.deps.Room != nil {
		if err := s.deps.Room(); err != nil {
			return false, err
		}
	}
	// This precedes the routing, so the router either refuses the records or consults KeepQueues after this call.
	if err := s.deps.BeforeWrite(topic); err != nil {
		return false, err
	}
	at, err := s.router.place(topic, records, near, s.dispatcher.isStuck)
	if err != nil {
		return false, err
	}
	chunks := chunksOf(topic, records, at)
	if !queueOnly && s.direct.open.Load() {
		s.direct.runtime.awaitQueues(ctx, chunks)
		if err := ctx.Err(); err != nil {
			return false, err // nothing is stored yet, so the client's retry creates no duplicate
		}
	}
	all := amountOf(chunks...)
	// Reserve queue capacity for all records before sending any, so that a full queue cannot cause a partial accept.
	if err := s.in.reserve(all); err != nil {
		return false, err
	}
	left := chunks
	if !queueOnly {
		left = s.direct.append(ctx, chunks)
	}
	all.sub(amountOf(left...))
	s.in.release(all)
	if len(left) > 0 {
		if err := s.in.accept(left); err != nil {
			return false, err
		}
		if err := faults.Hit(faults.Event{
			Point: faults.IngressSynced, TopicID: uint64(topic), Index: at[0],
		}); err != nil {
			return false, err
		}
	}
	s.Stats.Accepted.Add(uint64(len(records)))
	return len(left) > 0, nil
}
