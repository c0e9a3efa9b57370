package dataplane

import (
	"context"
	"errors"
	"slices"
	"time"

	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/naradctl/naradctl-plane/internal/cluster"
	nodev1 "github.com/naradctl/naradctl-plane/proto/naradnode/v1"
)

// ownerHandler serves OwnerService.
type ownerHandler struct{ s *Service }

// Append appends each batch independently, so one that is slow or refused does not affect the others.
func (h ownerHandler) Append(ctx context.Context, req *nodev1.AppendRequest) (*nodev1.AppendResponse, error) {
	if err := h.s.enter(); err != nil {
		return nil, err
	}
	defer h.s.leave()
	results := make([]*nodev1.PartitionAppendResult, len(req.GetBatches()))
	each(slices.All(req.GetBatches()), func(i int, b *nodev1.PartitionBatch) { results[i] = h.s.appendOwned(ctx, b) })
	return &nodev1.AppendResponse{Results: results}, nil
}

func (s *Service) appendOwned(ctx context.Context, b *nodev1.PartitionBatch) *nodev1.PartitionAppendResult {
	p := cluster.PartitionID{Topic: cluster.TopicID(b.GetTopicId()), Index: b.GetIndex()}
	first, err := s.appendBatch(ctx, p, b.GetRecords())
	if err == nil {
		return &nodev1.PartitionAppendResult{FirstOffset: uint64(first)}
	}
	if diskFull(err) {
		// LIMIT would mean overload, and keep the sender from rerouting.
		err = cluster.Blocked("disk full", "the owner's disk is full: %v", err)
	}
	res := &nodev1.PartitionAppendResult{}
	res.Reason, res.Message = refusal(err)
	if e := cluster.AsError(err); e != nil && e.Reason == cluster.ReasonNotOwner {
		res.Owner, res.Epoch = string(e.Owner), uint64(e.Epoch)
		if route, ok := s.router.Route(p); ok && route.Owner != s.deps.Self && res.GetOwner() == "" {
			res.Owner, res.Epoch = string(route.Owner), uint64(route.Epoch)
		}
	}
	return res
}

func (s *Service) appendBatch(
	ctx context.Context, p cluster.PartitionID, in []*nodev1.AppendRecord,
) (cluster.Offset, error) {
	if s.router.Gone(p.Topic) {
		return 0, cluster.NotFound("topic %d does not exist", p.Topic)
	}
	l, err := s.deps.Logs(p)
	if err != nil {
		return 0, err
	}
	if t, ok := s.router.TopicByID(p.Topic); ok && t.Follows {
		return 0, cluster.Errorf(cluster.ReasonBlocked, "topic %s is a follower and is read-only", t.Name)
	}
	if err := s.deps.BeforeWrite(p.Topic); err != nil {
		return 0, err
	}
	return l.Append(ctx, fromWire(in))
}

// ConsumeOwned reserves records of this node's partitions.
func (h ownerHandler) ConsumeOwned(
	ctx context.Context, req *nodev1.ConsumeOwnedRequest,
) (*nodev1.ConsumeOwnedResponse, error) {
	s := h.s
	if err := s.enter(); err != nil {
		return nil, err
	}
	defer s.leave()
	if err := cluster.ValidateGroupName(req.GetGroup()); err != nil {
		return nil, err
	}
	visibility, err := visibilityOf(req.GetVisibilityTimeout(), s.cfg)
	if err != nil {
		return nil, err
	}
	end := s.deps.Now().Add(min(max(req.GetWait().AsDuration(), 0), MaxConsumeWait))
	b := budget{records: int(min(req.GetMaxRecords(), MaxConsumeRecords)),
		bytes: cluster.Bytes(min(req.GetMaxBytes(), MaxConsumeBytes)), visibility: visibility}
	for {
		resp, w, err := s.owned.round(ctx, req, b)
		if cerr := ctx.Err(); cerr != nil && len(resp.GetRecords()) > 0 {
			// The caller has gone. Release the records for the next consumer.
			_, _, err := s.settleOwned(context.WithoutCancel(ctx), receiptsOf(resp.GetRecords()), s.extendBy(0))
			return nil, errors.Join(cerr, err)
		}
		if err != nil || len(resp.GetRecords())+len(resp.GetLost()) > 0 || w.ready || ctx.Err() != nil ||
			!s.deps.Now().Before(end) ||
			len(resp.GetNotOwned()) == len(req.GetIndexes()) {
			return resp, err
		}
		if len(resp.GetNotOwned()) > 0 {
			w.until = minTime(w.until, s.deps.Now().Add(maxBackoff)) // nothing signals that a closed log was reopened
		}
		waitAny(ctx, s.life.Done(), w.changed, minTime(end, w.until))
		if s.life.Err() != nil {
			return resp, nil
		}
	}
}

// watch holds the wake-up conditions of a consume that found no records.
type watch struct {
	changed []<-chan struct{}
	until   time.Time
	// ready is set if a request for zero records found some available.
	ready bool
}

// createGroupBudget is how long one round spends on creating a group. It is less than minConsumeTimeout.
const createGroupBudget = 500 * time.Millisecond

// createGroup creates a new group on many partitions concurrently, and returns those left for the next round. Each
// costs an fsync, so thousands of them would exceed the consumer's timeout.
func (op *ownedPartitions) createGroup(
	ctx context.Context, req *nodev1.ConsumeOwnedRequest,
) (postponed map[uint32]bool) {
	if len(req.GetIndexes()) <= parallel {
		return nil
	}
	var lacking []*ownedPartition
	for _, i := range req.GetIndexes() {
		o, err := op.get(cluster.PartitionID{Topic: cluster.TopicID(req.GetTopicId()), Index: i})
		if err != nil {
			continue
		}
		o.awaitHandover(ctx)
		if _, _, exists := o.log.Position(req.GetGroup()); !exists {
			lacking = append(lacking, o)
		}
	}
	postponed = map[uint32]bool{}
	end := op.now().Add(createGroupBudget)
	for some := range slices.Chunk(lacking, parallel) {
		if op.now().Before(end) {
			each(slices.All(some), func(_ int, o *ownedPartition) {
				_, _ = o.group(req.GetGroup(), true, op.cfg) // round tries again and reports the error
			})
			continue
		}
		for _, o := range some {
			postponed[o.partition.Index] = true
		}
	}
	return postponed
}

// round reserves an equal share from each partition, then uses any remaining budget in a second pass.
func (op *ownedPartitions) round(
	ctx context.Context, req *nodev1.ConsumeOwnedRequest, b budget,
) (*nodev1.ConsumeOwnedResponse, watch, error) {
	resp := &nodev1.ConsumeOwnedResponse{}
	w := watch{until: op.now().Add(MaxConsumeWait)}
	type source struct {
		o *ownedPartition
		g *group
	}
	var sources []source
	var failed error
	postponed := op.createGroup(ctx, req)
	for _, i := range req.GetIndexes() {
		p := cluster.PartitionID{Topic: cluster.TopicID(req.GetTopicId()), Index: i}
		o, err := op.get(p)
		if err != nil {
			resp.NotOwned = append(resp.NotOwned, i)
			continue
		}
		if postponed[i] {
			addProblem(resp, p, "the group is still being created")
			resp.NotOwned = append(resp.NotOwned, i)
			w.until = op.now()
			continue
		}
		o.awaitHandover(ctx)
		// Get the channel before reading, so that no append is missed.
		changed := o.log.Changed()
		g, err := o.group(req.GetGroup(), true, op.cfg)
		if err != nil {
			failed = err
			if cluster.ReasonOf(err) != cluster.ReasonNotOwner {
				addProblem(resp, p, err.Error())
			}
			resp.NotOwned = append(resp.NotOwned, i)
			continue
		}
		w.changed = append(w.changed, changed, g.released())
		sources = append(sources, source{o, g})
	}
	if len(sources) == 0 {
		if cluster.ReasonOf(failed) == cluster.ReasonLimit {
			return nil, w, failed
		}
		return resp, w, nil
	}
	turn := int(op.turn.Add(1) % uint64(len(sources)))
	sources = append(sources[turn:len(sources):len(sources)], sources[:turn]...)
	share := (b.records + len(sources) - 1) / len(sources)
	for _, n := range []int{share, b.records} {
		for _, src := range sources {
			if b.records == 0 || (b.any && b.bytes == 0) || ctx.Err() != nil {
				break
			}
			lost := len(b.lost)
			records, err := src.o.reserve(src.g, n, &b, op.stats)
			if len(b.lost) > lost {
				_ = src.g.commit(src.o.log) // if this fails, the loss is reported again after a restart
			}
			if err != nil && cluster.ReasonOf(err) != cluster.ReasonNotOwner {
				addProblem(resp, src.o.partition, err.Error())
			}
			detach(records)
			resp.Records = append(resp.Records, records...)
			if err != nil && n == share {
				// The log was closed or is unreadable. The consumer retries later or at the new owner.
				resp.NotOwned = append(resp.NotOwned, src.o.partition.Index)
			}
		}
	}
	resp.Lost = b.lost
	for _, src := range sources {
		src.o.describeWithheld(src.g, resp)
	}
	op.stats.Consumed.Add(uint64(len(resp.GetRecords())))
	if len(resp.GetRecords()) == 0 {
		for _, src := range sources {
			ready, next := src.o.ready(src.g)
			w.ready = w.ready || (ready && req.GetMaxRecords() == 0)
			if ready {
				// Records are available but were not read. Retry after a short delay, to avoid spinning.
				next = op.now().Add(20 * time.Millisecond)
			}
			if !next.IsZero() {
				w.until = minTime(w.until, next)
			}
		}
	}
	return resp, w, nil
}

// AckOwned acknowledges records that this node reserved.
func (h ownerHandler) AckOwned(ctx context.Context, req *nodev1.AckOwnedRequest) (*nodev1.AckOwnedResponse, error) {
	n, errs, err := h.s.settleOwned(ctx, req.GetReceipts(), (*reservations).ack)
	h.s.Stats.Acked.Add(uint64(n))
	if err != nil {
		return nil, err
	}
	return &nodev1.AckOwnedResponse{Acked: n, Errors: errs}, nil
}

// ExtendOwned extends reservations on this node. A timeout of zero releases them.
func (h ownerHandler) ExtendOwned(
	ctx context.Context, req *nodev1.ExtendOwnedRequest,
) (*nodev1.ExtendOwnedResponse, error) {
	var visibility time.Duration
	if d := req.GetVisibilityTimeout(); d == nil || d.AsDuration() != 0 {
		var err error
		if visibility, err = visibilityOf(d, h.s.cfg); err != nil {
			return nil, err
		}
	}
	n, errs, err := h.s.settleOwned(ctx, req.GetReceipts(), h.s.extendBy(visibility))
	if err != nil {
		return nil, err
	}
	return &nodev1.ExtendOwnedResponse{Extended: n, Errors: errs}, nil
}

func receiptsOf(records []*nodev1.ConsumedRecord) []string {
	out := make([]string, len(records))
	for i, r := range records {
		out[i] = r.GetReceipt()
	}
	return out
}

func (s *Service) extendBy(d time.Duration) settleFunc {
	return func(r *reservations, o cluster.Offset, nonce uint64) settlement {
		if d == 0 {
			return r.release(o, nonce, s.deps.Now())
		}
		return r.extend(o, nonce, s.deps.Now().Add(d))
	}
}

func visibilityOf(d *durationpb.Duration, cfg Config) (time.Duration, error) {
	if d == nil {
		return cfg.VisibilityTimeout, nil
	}
	if v := d.AsDuration(); d.IsValid() && v >= MinVisibility && v <= MaxVisibility {
		return v, nil
	}
	return 0, cluster.Invalid("visibility_timeout", "must be %s to %s", MinVisibility, MaxVisibility)
}
