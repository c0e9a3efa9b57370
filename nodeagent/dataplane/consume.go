package dataplane

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"connectrpc.com/connect/v2"
	"go.uber.org/zap"
	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/naradctl/naradctl-plane/internal/cluster"
	"github.com/naradctl/naradctl-plane/internal/cmdline"
	nodev1 "github.com/naradctl/naradctl-plane/proto/naradnode/v1"
)

// maxUnavailable limits the per-partition messages in one response, and maxUnavailableBytes is the space reserved for
// them.
const (
	maxUnavailable      = 100
	maxUnavailableBytes = 64 << 10
)

// consumer is the state of one Consume call.
type consumer struct {
	s          *Service
	topic      cluster.Topic
	group      string
	visibility *durationpb.Duration
	records    int
	bytes      cluster.Bytes
	resp       *nodev1.ConsumeResponse
	// ready is the owner whose long poll just reported available records, if any.
	ready cluster.NodeID
	// unavailable holds the last round's error messages, by partition index.
	unavailable map[uint32]string
	// polls tracks the long polls. Cancelled ones finish concurrently with the next round.
	polls sync.WaitGroup
}

func (s *Service) newConsumer(ctx context.Context, req *nodev1.ConsumeRequest) (*consumer, error) {
	if err := cluster.ValidateTopicName(req.GetTopic()); err != nil {
		return nil, err
	}
	if err := s.deps.Allow(ctx, false, req.GetTopic()); err != nil {
		return nil, err
	}
	if err := cluster.ValidateGroupName(req.GetGroup()); err != nil {
		return nil, err
	}
	if req.GetMaxRecords() > MaxConsumeRecords {
		return nil, cluster.Invalid("max_records", "%d; at most %d are allowed", req.GetMaxRecords(), MaxConsumeRecords)
	}
	if req.GetMaxBytes() > MaxConsumeBytes {
		return nil, cluster.Invalid("max_bytes", "%d; at most %d are allowed", req.GetMaxBytes(), MaxConsumeBytes)
	}
	if d := req.GetWait(); d != nil && (!d.IsValid() || d.AsDuration() < 0 || d.AsDuration() > MaxConsumeWait) {
		return nil, cluster.Invalid("wait", "must be 0s to %s", MaxConsumeWait)
	}
	if _, err := visibilityOf(req.GetVisibilityTimeout(), s.cfg); err != nil {
		return nil, err
	}
	topic, err := s.router.Await(ctx, req.GetTopic())
	if err != nil {
		return nil, err
	}
	c := &consumer{s: s, topic: topic, group: req.GetGroup(), visibility: req.GetVisibilityTimeout(),
		records: cmp.Or(int(req.GetMaxRecords()), defaultConsumeRecords), resp: &nodev1.ConsumeResponse{}}
	c.bytes = min(cmp.Or(cluster.Bytes(req.GetMaxBytes()), defaultConsumeBytes), MaxConsumeBytes-maxUnavailableBytes)
	return c, nil
}

// Consume reserves records of a topic from the owners of its partitions.
func (h dataHandler) Consume(ctx context.Context, req *nodev1.ConsumeRequest) (*nodev1.ConsumeResponse, error) {
	s := h.s
	c, err := s.newConsumer(ctx, req)
	if err != nil {
		return nil, err
	}
	defer c.polls.Wait()
	end := time.Now().Add(req.GetWait().AsDuration())
	want := c.bytes
	for fruitless := 0; ; fruitless++ {
		if c.bytes, err = reserveResponse(ctx, want); err != nil {
			if len(c.resp.GetLost()) > 0 {
				// Return the lost offsets instead of the error. The owner reports them only once, so a retry would miss
				// them.
				return c.answer(), nil
			}
			return nil, err
		}
		changed := s.router.TopicChanged(c.topic.ID)
		if t, ok := s.router.TopicByID(c.topic.ID); ok {
			c.topic = t // it may have gained partitions during a long poll
		}
		c.unavailable = map[uint32]string{}
		c.resp.Damaged, c.resp.Reserved = nil, 0
		owners := c.owners()
		if err := c.collect(ctx, owners); err != nil {
			return nil, err
		}
		if err := ctx.Err(); err != nil {
			// The client has gone. Release the records, so that other consumers get them immediately.
			c.release(ctx, c.resp.GetRecords())
			return nil, err
		}
		if len(c.resp.GetRecords()) > 0 || !time.Now().Before(end) || s.router.Gone(c.topic.ID) {
			return c.answer(), nil
		}
		releaseResponse(ctx)
		began := time.Now()
		c.await(ctx, owners, changed, end)
		if time.Since(began) > maxRoundBackoff {
			fruitless = 0
		}
		// Back off, to avoid spinning if an owner reports records but delivers none, for example because it just closed
		// the log.
		if fruitless > 0 &&
			!wait(ctx, s.life.Done(), minTime(began.Add(min(backoff(fruitless), maxRoundBackoff)), end)) {
			return c.answer(), nil
		}
	}
}

// maxRoundBackoff bounds the pause between rounds that find nothing, and thus how long it can delay a new record.
const maxRoundBackoff = 250 * time.Millisecond

// ownerParts is an owner and the partitions to ask it for.
type ownerParts struct {
	route   Route
	indexes []uint32
}

// turns rotates the owner that is asked first.
var turns atomic.Uint64

// owners groups the topic's partitions by owner, in rotating order, and records those that are unavailable.
func (c *consumer) owners() []ownerParts {
	byOwner := map[cluster.NodeID]int{}
	var out []ownerParts
	known := make([]bool, c.topic.Partitions)
	for _, r := range c.s.router.Routes(c.topic.ID) {
		if int(r.Partition.Index) >= len(known) {
			continue
		}
		known[r.Partition.Index] = true
		if !r.Alive && r.Owner != c.s.deps.Self {
			c.markUnavailable(fmt.Sprintf("its owner %s is dead", r.Owner), r.Partition.Index)
			continue
		}
		i, ok := byOwner[r.Owner]
		if !ok {
			i = len(out)
			byOwner[r.Owner] = i
			out = append(out, ownerParts{route: r})
		}
		out[i].indexes = append(out[i].indexes, r.Partition.Index)
	}
	for i, ok := range known {
		if !ok {
			c.markUnavailable("it has no known owner", uint32(i))
		}
	}
	// Do not prefer the local node: its backlog would starve the other owners' records.
	if len(out) > 1 {
		turn := int(turns.Add(1) % uint64(len(out)))
		out = append(out[turn:len(out):len(out)], out[:turn]...)
	}
	if i := slices.IndexFunc(out, func(o ownerParts) bool { return o.route.Owner == c.ready }); i > 0 {
		out[0], out[i] = out[i], out[0]
	}
	return out
}

func (c *consumer) markUnavailable(why string, indexes ...uint32) {
	for _, i := range indexes {
		c.unavailable[i] = fmt.Sprintf("%s: %s", cluster.FormatPartition(c.topic.Name, i), why)
	}
}

// collect reserves records from one owner at a time until it has enough; asking all in parallel would reserve too many.
// An unresponsive owner delays it once, by about a second, and is then skipped; see peer.callIfHealthy.
func (c *consumer) collect(ctx context.Context, owners []ownerParts) error {
	for _, o := range owners {
		if c.records <= 0 || (c.bytes == 0 && len(c.resp.GetRecords()) > 0) || ctx.Err() != nil {
			return nil
		}
		req := c.request(o, uint32(c.records), 0)
		resp, err := c.s.reserveAt(ctx, c.s.peers.to(o.route), req)
		if err != nil {
			if errors.Is(err, errPeerDown) {
				c.s.probe(c.s.peers.to(o.route))
			}
			if cluster.ReasonOf(err) == cluster.ReasonLimit && o.route.Owner == c.s.deps.Self {
				return err
			}
			why := "does not answer"
			if e, ok := errors.AsType[*connect.Error](err); ok && e.IsRemote() && !isNoResponse(err) {
				why = "refuses: " + e.Message()
			}
			c.markUnavailable(fmt.Sprintf("its owner %s %s", o.route.Owner, why), o.indexes...)
			continue
		}
		c.markUnavailable(fmt.Sprintf("its owner %s is not serving it", o.route.Owner), resp.GetNotOwned()...)
		c.noteWithheld(resp)
		if !c.take(resp.GetRecords()) {
			c.release(ctx, resp.GetRecords())
			return nil
		}
		if o.route.Owner == c.ready && len(resp.GetRecords()) > 0 {
			return nil // after a long poll, skip the other owners: they just had nothing
		}
	}
	return nil
}

// noteWithheld copies an owner's report of undelivered records into the response.
func (c *consumer) noteWithheld(resp *nodev1.ConsumeOwnedResponse) {
	for _, d := range resp.GetDamaged() {
		name := cluster.FormatPartition(c.topic.Name, d.GetPartition())
		c.markUnavailable(fmt.Sprintf("it has damaged records; run %q", cmdline.PartitionRepair.With(name)),
			d.GetPartition())
		if len(c.resp.Damaged) < maxUnavailable {
			c.resp.Damaged = append(c.resp.Damaged, d)
		}
	}
	for index, problem := range resp.GetProblems() {
		c.markUnavailable(problem, index)
	}
	c.resp.Lost = append(c.resp.Lost, resp.GetLost()...)
	c.resp.Reserved += resp.GetReserved()
}

// take adds an owner's records to the response. If the records do not fit in a non-empty response, take adds nothing
// and returns false. An owner can exceed the limit, because the first record is always returned.
func (c *consumer) take(records []*nodev1.ConsumedRecord) bool {
	var size cluster.Bytes
	for _, r := range records {
		size += consumedSize(r.GetKey(), r.GetValue(), c.group)
	}
	if size > c.bytes && len(c.resp.GetRecords()) > 0 {
		return false
	}
	c.resp.Records = append(c.resp.Records, records...)
	c.records -= len(records)
	c.bytes -= min(c.bytes, size)
	return true
}

// release releases reservations that the client will not receive. If that fails, they expire.
func (c *consumer) release(ctx context.Context, records []*nodev1.ConsumedRecord) {
	out := c.s.settleAtOwners(context.WithoutCancel(ctx), c.topic, receiptsOf(records), extending(0))
	if len(out.errors) > 0 {
		c.s.log.Debug("cannot release reservations; they will expire", zap.Int("records", len(out.errors)),
			zap.String("why", out.errors[0].GetMessage()))
	}
}

func (c *consumer) request(o ownerParts, records uint32, wait time.Duration) *nodev1.ConsumeOwnedRequest {
	return &nodev1.ConsumeOwnedRequest{TopicId: uint64(c.topic.ID), Indexes: o.indexes, Group: c.group,
		MaxRecords: records, MaxBytes: uint64(max(c.bytes, 1)), Wait: durationpb.New(wait),
		VisibilityTimeout: c.visibility}
}

// await returns when an owner has records available, when the routes change, or at end. It long-polls all owners for
// zero records, so nothing is reserved and left undelivered.
func (c *consumer) await(ctx context.Context, owners []ownerParts, changed <-chan struct{}, end time.Time) {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	wait := time.Until(end)
	sign := make(chan cluster.NodeID, len(owners))
	c.ready = ""
	for _, o := range owners {
		req := c.request(o, 0, wait) // built here, because the budget may change while polls are running
		c.polls.Go(func() {
			if c.s.pollOwner(ctx, c.s.peers.to(o.route), req) {
				sign <- o.route.Owner
			}
		})
	}
	again := wait
	if len(c.unavailable) > 0 {
		again = min(wait, maxBackoff) // retry unreachable owners and closed partitions sooner
	}
	t := time.NewTimer(again)
	defer t.Stop()
	select {
	case c.ready = <-sign:
	case <-changed:
	case <-t.C:
	case <-ctx.Done():
	case <-c.s.life.Done():
	}
}

// pollOwner long-polls an owner and returns true when it is worth asking for records, or false when ctx ends.
func (s *Service) pollOwner(ctx context.Context, p *peer, req *nodev1.ConsumeOwnedRequest) bool {
	// A long poll must not be the probe of a circuit breaker, which blocks all other calls meanwhile.
	if p.failing() {
		return s.awaitRecovery(ctx, p)
	}
	retryAt := time.Now().Add(maxBackoff)
	resp, err := request(ctx, p, req.GetWait().AsDuration()+s.cfg.RequestTimeout, p.longPoll.ConsumeOwned, req)
	if err == nil && len(resp.GetNotOwned()) < len(req.GetIndexes()) {
		return true
	}
	return wait(ctx, nil, retryAt)
}

func (c *consumer) answer() *nodev1.ConsumeResponse {
	if len(c.resp.GetRecords()) > 0 {
		c.resp.Reserved = 0 // not every owner was asked
	}
	indexes := slices.Sorted(maps.Keys(c.unavailable))
	for n, i := range indexes {
		if n == maxUnavailable {
			c.resp.Unavailable = append(c.resp.Unavailable, fmt.Sprintf("%s: %d more partitions are unavailable",
				c.topic.Name, len(indexes)-n))
			break
		}
		c.resp.Unavailable = append(c.resp.Unavailable, c.unavailable[i])
	}
	return c.resp
}

// lateAnswerTimeout is how long an owner's answer is still awaited after the consumer has given up on it.
const lateAnswerTimeout = 5 * time.Minute

// reserveAt reserves records at an owner. If the owner is slow, the request is not cancelled, because the owner may
// process it anyway. Its answer is awaited in the background and the records in it are released.
func (s *Service) reserveAt(
	ctx context.Context, p *peer, req *nodev1.ConsumeOwnedRequest,
) (*nodev1.ConsumeOwnedResponse, error) {
	if p.local {
		return p.client.ConsumeOwned(ctx, req)
	}
	type answer struct {
		resp *nodev1.ConsumeOwnedResponse
		err  error
	}
	var got answer
	err := p.callIfHealthy(ctx, s.cfg.RequestTimeout, func(ctx context.Context) error {
		if err := s.enter(); err != nil {
			return err
		}
		answered, abandoned := make(chan answer), make(chan struct{})
		go func() {
			defer s.leave()
			detached, cancel := context.WithTimeout(s.life, lateAnswerTimeout)
			defer cancel()
			resp, err := p.client.ConsumeOwned(detached, req)
			select {
			case answered <- answer{resp, err}:
			case <-abandoned:
				p.addUnanswered(-1)
				if len(resp.GetRecords()) > 0 {
					_, _, _ = extending(0)(detached, p, receiptsOf(resp.GetRecords())) // otherwise they expire
				}
			}
		}()
		select {
		case got = <-answered:
			return got.err
		case <-ctx.Done():
			p.addUnanswered(1)
			close(abandoned)
			return connect.NewError(connect.CodeDeadlineExceeded,
				"the owner did not answer in time").WithCause(ctx.Err())
		}
	})
	return got.resp, err
}

// probe checks an unresponsive owner in the background. Each owner has at most one probe in flight.
func (s *Service) probe(p *peer) {
	if !p.failing() || !p.blockedUntil(time.Now()).IsZero() || s.enter() != nil {
		return
	}
	go func() {
		defer s.leave()
		s.probeNow(s.life, p)
	}()
}

func (s *Service) probeNow(ctx context.Context, p *peer) {
	// The result only updates the peer's circuit breaker.
	_, _ = request(ctx, p, s.cfg.RequestTimeout, p.client.ConsumeOwned, &nodev1.ConsumeOwnedRequest{Group: "probe"})
}

// awaitRecovery probes a failing peer until it responds. It returns false if ctx ends first.
func (s *Service) awaitRecovery(ctx context.Context, p *peer) bool {
	for p.failing() && ctx.Err() == nil {
		if at := p.blockedUntil(time.Now()); at.IsZero() {
			s.probeNow(ctx, p)
		} else if !wait(ctx, nil, at) {
			return false
		}
	}
	return ctx.Err() == nil
}
