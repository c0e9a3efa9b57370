package dataplane

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"slices"
	"sync"
	"time"

	"go.uber.org/zap"
	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/naradctl/naradctl-plane/internal/cluster"
	nodev1 "github.com/naradctl/naradctl-plane/proto/naradnode/v1"
	"github.com/naradctl/naradctl-plane/proto/naradnode/v1/nodev1connect"
)

const (
	// followWait is the duration of a follower's long poll. followBytes and followRecords limit one response.
	followWait    = 10 * time.Second
	followBytes   = 1 << 20
	followRecords = 10_000
	// followTick is how often to check for new follower partitions if no route changes.
	followTick = time.Second
	// holdEvery is how often a parent log persists a follower's position.
	holdEvery = 5 * time.Second
)

// followers runs one independent goroutine for each local partition of a following topic, and for each fill.
type followers struct {
	s  *Service
	wg sync.WaitGroup
	mu struct {
		sync.Mutex
		running map[cluster.PartitionID]*follower
		filling map[cluster.PartitionID]bool
	}
}

// follower copies a parent partition's records into a local partition. It is that partition's only writer.
type follower struct {
	s      *Service
	child  cluster.PartitionID
	parent cluster.PartitionID
	ask    readOn
	wait   time.Duration // how long the next request waits for new records
	mu     struct {
		sync.Mutex
		behind, missed, ahead uint64
		err                   error
		since                 time.Time // when the errors began
	}
}

// readOn sends a ReadOn request to the owner of a parent partition.
type readOn func(context.Context, *nodev1.ReadOnRequest) (*nodev1.ReadOnResponse, error)

// Take copies one batch from parent to the local partition child. It is for callers that do not use Run; ask sends the
// request to the parent's owner.
func (s *Service) Take(ctx context.Context, child, parent cluster.PartitionID, ask readOn) error {
	return (&follower{s: s, child: child, parent: parent, ask: ask, wait: followWait}).take(ctx)
}

// Following summarizes the local partitions of one following topic.
type Following struct {
	Topic      cluster.TopicID
	Partitions int
	// Behind counts the records not copied yet. Missed counts the records that expired before being copied. Ahead
	// counts the follower's records that the parent has lost.
	Behind, Missed, Ahead uint64
	// Stalled counts the partitions that are failing to copy. Problem is the error of one of them.
	Stalled int
	Problem error
}

// run follows until ctx ends.
func (f *followers) run(ctx context.Context) {
	defer f.wg.Wait()
	for ctx.Err() == nil {
		changed := f.s.router.Changed()
		f.begin(ctx)
		wait(ctx, changed, time.Now().Add(followTick))
		wait(ctx, nil, time.Now().Add(followTick/20)) // rate limit: a busy cluster's routes change constantly
	}
}

// begin starts any missing followers and resumes fills.
func (f *followers) begin(ctx context.Context) {
	if logs := f.s.deps.Store; logs != nil {
		// A fill blocks its partition, so it must be ended even if the topic has no follower any more.
		for _, topic := range logs.FillingTopics() {
			f.fill(ctx, topic)
		}
	}
	for _, t := range f.s.router.following() {
		f.fill(ctx, t.Parent)
		for _, r := range f.s.router.Routes(t.ID) {
			if r.Owner != f.s.deps.Self {
				continue
			}
			f.mu.Lock()
			if f.mu.running[r.Partition] == nil {
				one := &follower{
					s: f.s, child: r.Partition, parent: cluster.PartitionID{Topic: t.Parent, Index: r.Partition.Index},
				}
				one.ask = one.askOwner
				f.mu.running[r.Partition] = one
				f.wg.Go(func() {
					one.run(ctx)
					f.mu.Lock()
					defer f.mu.Unlock()
					delete(f.mu.running, one.child)
				})
			}
			f.mu.Unlock()
		}
	}
}

// Following returns the status of this node's followers, by topic.
func (s *Service) Following() []Following {
	f := s.followers
	f.mu.Lock()
	running := slices.Collect(maps.Values(f.mu.running))
	f.mu.Unlock()
	sums := map[cluster.TopicID]Following{}
	for _, one := range running {
		sum := sums[one.child.Topic]
		sum.Topic = one.child.Topic
		one.mu.Lock()
		sum.Partitions++
		sum.Behind, sum.Missed, sum.Ahead = sum.Behind+one.mu.behind, sum.Missed+one.mu.missed, sum.Ahead+one.mu.ahead
		if one.mu.err != nil && s.deps.Now().Sub(one.mu.since) > followWait {
			sum.Stalled++
			sum.Problem = one.mu.err
		}
		one.mu.Unlock()
		sums[sum.Topic] = sum
	}
	return slices.SortedFunc(maps.Values(sums), func(a, b Following) int { return cmp.Compare(a.Topic, b.Topic) })
}

// run copies records until the partition moves away, or its topic is deleted or detached.
func (f *follower) run(ctx context.Context) {
	pause := minPeerBackoff
	for ctx.Err() == nil {
		t, ok := f.s.router.TopicByID(f.child.Topic)
		if r, known := f.s.router.Route(f.child); !ok || !t.Follows || known && r.Owner != f.s.deps.Self {
			return
		}
		err := f.take(ctx)
		f.mu.Lock()
		if f.mu.err == nil {
			f.mu.since = f.s.deps.Now()
		}
		f.mu.err = err
		f.mu.Unlock()
		if err == nil {
			pause = minPeerBackoff
			continue
		}
		f.s.log.Debug("cannot copy from the followed partition; retrying", zap.Stringer("partition", f.child),
			zap.Stringer("parent", f.parent), zap.Error(err))
		wait(ctx, nil, time.Now().Add(pause))
		pause = min(2*pause, maxPeerBackoff)
	}
}

// take fetches and appends the next batch. The position needs no separate checkpoint; see partitionlog.Mark.
func (f *follower) take(ctx context.Context) error {
	// After a failure the next request does not wait, or an idle parent would keep the old error in the status.
	patience := f.wait
	f.wait = 0
	l, err := f.s.deps.Logs(f.child)
	if err != nil {
		return err
	}
	at, began := l.Followed()
	answer, err := f.ask(ctx, &nodev1.ReadOnRequest{
		TopicId: uint64(f.parent.Topic), Index: f.parent.Index, FollowerId: uint64(f.child.Topic), Fresh: !began,
		History: at.History, Next: uint64(at.From), Wait: durationpb.New(patience),
	})
	if err != nil {
		return err
	}
	first, missed := cluster.Offset(answer.GetFirst()), at.Missed+answer.GetMissed()
	if n := len(answer.GetRecords()); n > 0 {
		if !began || answer.GetHistory() != at.History || first != at.From {
			at.History, at.From, at.Missed = answer.GetHistory(), first, missed
			if err := l.Follow(at); err != nil {
				return err
			}
		}
		records := fromWire(answer.GetRecords())
		if err := noteGaps(l, records); err != nil {
			return err
		}
		// Invariant I8: never cancel the append. An abandoned one could still be written, and the retry would duplicate
		// it.
		if _, err := l.Append(context.WithoutCancel(ctx), records); err != nil {
			return err
		}
		first += cluster.Offset(n)
	}
	ahead := uint64(0)
	if tracker, ok := l.(lossTracker); ok && len(answer.GetLosses()) > 0 {
		_, ahead = tracker.Missing(answer.GetLosses())
	} else if !answer.GetFilled() {
		from, until := l.Beyond(answer.GetHistory(), cluster.Offset(answer.GetParted()))
		ahead = uint64(until - from)
	}
	f.wait = followWait
	if ahead > 0 {
		f.wait = followTick // poll sooner, to notice the progress of a fill
	}
	f.mu.Lock()
	defer f.mu.Unlock()
	f.mu.ahead, f.mu.missed, f.mu.behind = ahead, missed, answer.GetEnd()-min(uint64(first), answer.GetEnd())
	return nil
}

// askOwner is the production readOn.
func (f *follower) askOwner(ctx context.Context, req *nodev1.ReadOnRequest) (*nodev1.ReadOnResponse, error) {
	return askOwner(ctx, f.s, f.parent, nodev1connect.FollowServiceClient.ReadOn, req)
}

// askOwner calls a FollowService method on the owner of p.
func askOwner[Q, A any](
	ctx context.Context, s *Service, p cluster.PartitionID,
	method func(nodev1connect.FollowServiceClient, context.Context, Q) (A, error), req Q,
) (answer A, err error) {
	r, ok := s.router.Route(p)
	if !ok {
		return answer, fmt.Errorf("partition %s has no known owner", s.router.nameOf(p))
	}
	at := s.peers.to(r)
	switch {
	case at.local:
		return method(at.follow, ctx, req)
	case !r.Alive:
		return answer, fmt.Errorf("%s, the owner of partition %s, is dead", r.Owner, s.router.nameOf(p))
	case at.failing() && at.blockedUntil(time.Now()).IsZero():
		// A long poll must not be the circuit breaker's probe, which blocks all other calls meanwhile.
		s.probeNow(ctx, at)
	}
	err = errPeerDown
	if !at.failing() {
		err = at.call(ctx, followWait+s.cfg.RequestTimeout, func(ctx context.Context) (err error) {
			answer, err = method(at.follow, ctx, req)
			return err
		})
	}
	if err != nil {
		return answer, fmt.Errorf("ask %s, the owner of partition %s: %w", r.Owner, s.router.nameOf(p), err)
	}
	return answer, nil
}

// followHandler serves FollowService. allow authorizes the caller.
type followHandler struct {
	s     *Service
	allow func(ctx context.Context, writes bool, topic string) error
}

// ReadOn returns the records after a follower's position, waiting for new ones if there are none.
func (h followHandler) ReadOn(ctx context.Context, req *nodev1.ReadOnRequest) (*nodev1.ReadOnResponse, error) {
	s := h.s
	if err := s.enter(); err != nil {
		return nil, err
	}
	defer s.leave()
	end := s.deps.Now().Add(min(max(req.GetWait().AsDuration(), 0), MaxConsumeWait))
	for filled := true; ; {
		// A move may close the log during the wait, and a closed log reports a change continuously.
		l, err := s.deps.Logs(cluster.PartitionID{Topic: cluster.TopicID(req.GetTopicId()), Index: req.GetIndex()})
		if err != nil {
			return nil, err
		}
		changed := l.Changed()
		r := l.GoOn(cluster.TopicID(req.GetFollowerId()), req.GetHistory(), cluster.Offset(req.GetNext()))
		if req.GetFresh() {
			r = l.GoOn(cluster.TopicID(req.GetFollowerId()), r.History, l.LogStart())
		}
		from := r.Next
		if err := s.holds.note(l, cluster.TopicID(req.GetFollowerId()), from, s.deps.Now()); err != nil {
			return nil, err
		}
		answer := &nodev1.ReadOnResponse{
			History: r.History, First: uint64(from), Missed: r.Missed, End: uint64(l.HWM()), Parted: uint64(r.Parted),
			Filled: r.Filled,
		}
		if tracker, ok := l.(lossTracker); ok && r.History != 0 {
			answer.Losses = tracker.Losses(cluster.TopicID(req.GetFollowerId()))
		}
		if r.End > from {
			records, err := l.Read(from, int(min(followRecords, r.End-from)), followBytes)
			if err != nil {
				return nil, err
			}
			answer.Records = toWire(records)
			if len(records) > 0 && records[0].Offset == from {
				return answer, nil
			}
			continue // retention removed them meanwhile
		}
		if news := r.Filled && !filled; news || !s.deps.Now().Before(end) || ctx.Err() != nil {
			return answer, ctx.Err()
		}
		filled = r.Filled
		waitAny(ctx, s.life.Done(), []<-chan struct{}{changed}, end)
		if s.life.Err() != nil {
			return answer, nil
		}
	}
}

// holdLimiter rate-limits Log.Hold, so that a parent log is not written on every follower request.
type holdLimiter struct {
	mu   sync.Mutex
	last map[holdKey]time.Time
	// swept is when the outdated entries of last were deleted.
	swept time.Time
}

type holdKey struct {
	log   Log
	child cluster.TopicID
}

func (h *holdLimiter) note(l Log, child cluster.TopicID, from cluster.Offset, now time.Time) error {
	if child == 0 {
		return nil
	}
	h.mu.Lock()
	if h.last == nil {
		h.last = map[holdKey]time.Time{}
	}
	due := now.Sub(h.last[holdKey{l, child}]) >= holdEvery
	if due {
		h.last[holdKey{l, child}] = now
	}
	if now.Sub(h.swept) >= holdEvery {
		// These logs were closed, or are no longer followed.
		maps.DeleteFunc(h.last, func(_ holdKey, at time.Time) bool { return now.Sub(at) > 10*holdEvery })
		h.swept = now
	}
	h.mu.Unlock()
	if !due {
		return nil
	}
	err := l.Hold(child, from)
	if cluster.ReasonOf(err) != cluster.ReasonFrozen {
		return err
	}
	// A frozen log expires nothing, so the follower keeps reading. Its next request sets the hold.
	h.mu.Lock()
	defer h.mu.Unlock()
	delete(h.last, holdKey{l, child})
	return nil
}
