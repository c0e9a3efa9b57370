package dataplane

import (
	"context"
	"sync"
	"sync/atomic"
	"time"

	"go.uber.org/zap"

	"github.com/naradctl/naradctl-plane/internal/cluster"
)

// dispatcher delivers the ingress queue to the owners. Each partition with queued records has one worker, with at most
// one append in flight.
type dispatcher struct {
	s  *Service
	wg sync.WaitGroup
	// leaseNow is the lease clock, used to detect late acknowledgements.
	leaseNow func() time.Time
	// stuck holds the partitions whose last append failed: keyless records and reroutes avoid them.
	stuck      sync.Map // cluster.PartitionID → struct{}
	stuckCount atomic.Int64
	outages    outages
}

// run dispatches until ctx ends, and waits for its workers.
func (d *dispatcher) run(ctx context.Context) {
	d.s.in.attach(func(p cluster.PartitionID) {
		d.wg.Add(1)
		go func() {
			defer d.wg.Done()
			d.work(ctx, p)
		}()
	})
	<-ctx.Done()
	d.s.in.detach()
	d.wg.Wait()
}

// isStuck reports whether the partition's last append failed.
func (d *dispatcher) isStuck(p cluster.PartitionID) bool {
	if d.stuckCount.Load() == 0 {
		return false
	}
	_, ok := d.stuck.Load(p)
	return ok
}

func (d *dispatcher) setStuck(p cluster.PartitionID, stuck bool) {
	if stuck {
		if _, had := d.stuck.LoadOrStore(p, struct{}{}); !had {
			d.stuckCount.Add(1)
		}
		return
	}
	if d.stuckCount.Load() == 0 {
		return
	}
	if _, had := d.stuck.LoadAndDelete(p); had {
		d.stuckCount.Add(-1)
	}
}

// work delivers one partition's queue until it is empty or ctx ends.
func (d *dispatcher) work(ctx context.Context, p cluster.PartitionID) {
	v := &Delivery{d: d, p: p}
	for ctx.Err() == nil {
		changed := d.s.router.routesChanged()
		switch s := v.Next(); s.Kind {
		case StepIdle:
			return
		case StepAppend:
			errs, sent := d.send(ctx, d.s.cfg.RequestTimeout, changed, s)
			v.Ended(s, errs[0], sent)
		case StepWait:
			wait(ctx, changed, s.Until)
		case StepPause:
			wait(ctx, nil, s.Until)
		}
	}
}

// After a small batch, the next one waits for lingerTime. Larger appends need fewer syncs, which leaves more disk time
// for the ingress queue's syncs that producers wait for. The first batch of an idle partition is not delayed.
const (
	lingerBytes = 64 << 10
	lingerTime  = 5 * time.Millisecond
)

// situationOf builds the situation for a decision about p.
func (d *dispatcher) situationOf(p cluster.PartitionID, a retryState) situation {
	s := situation{now: d.s.deps.Now()}
	s.route, s.known = d.s.router.Route(p)
	if !s.known {
		s.gone = d.s.router.mayDrop(p).Check("the queue") == nil
		if t, ok := d.s.router.TopicByID(p.Topic); ok && p.Index >= t.Partitions {
			_, s.others = d.s.router.pickOther(p.Topic, d.rerouteFilter(p))
		}
		return s
	}
	if a.hintEpoch > s.route.Epoch {
		if r, ok := d.s.router.withOwner(s.route, a.hintOwner, a.hintEpoch); ok {
			s.route = r
		}
	}
	s.outage = d.outages.of(s.route.Owner, s.now)
	if s.route.Owner != d.s.deps.Self && s.route.Address != "" {
		s.peerRetryAt = d.s.peers.at(s.route.Address).blockedUntil(s.now)
	}
	// Look for a reroute target only if the partition is failing.
	if !a.since.IsZero() || !s.route.Alive || !s.peerRetryAt.IsZero() {
		_, s.others = d.s.router.pickOther(p.Topic, d.rerouteFilter(p))
	}
	return s
}

// rerouteFilter returns a predicate for the partitions that p's records must not be rerouted to.
func (d *dispatcher) rerouteFilter(p cluster.PartitionID) func(cluster.PartitionID) bool {
	return func(q cluster.PartitionID) bool { return q == p || d.isStuck(q) }
}

// maxTargetPicks bounds the partitions that pickTarget considers.
const maxTargetPicks = 32

// pickTarget picks the partition to which p's records are rerouted. It prefers owners without an outage, because the
// other partitions of a hung owner would each cost a timeout.
func (d *dispatcher) pickTarget(p cluster.PartitionID) (route Route, ok bool) {
	now := d.s.deps.Now()
	for range maxTargetPicks {
		route, ok = d.s.router.pickOther(p.Topic, d.rerouteFilter(p))
		if !ok || d.outages.of(route.Owner, now).since.IsZero() {
			break
		}
	}
	return route, ok
}

func (d *dispatcher) noteFailure(route Route, err error) {
	d.s.Stats.Refused.Add(1)
	d.s.log.Debug("append was not acknowledged, trying again", zap.Stringer("partition", route.Partition),
		zap.String("owner", string(route.Owner)), zap.Uint64("epoch", uint64(route.Epoch)), zap.Error(err))
}

// send performs appends at one owner, and returns each one's error and the time they were sent. A remote call times out
// after timeout or one lease, whichever is shorter. Closing stop aborts the wait for a free slot.
func (d *dispatcher) send(
	ctx context.Context, timeout time.Duration, stop <-chan struct{}, load ...Step,
) (errs []error, sent time.Time) {
	to := d.s.peers.to(load[0].Route)
	if !to.acquire(ctx, stop) {
		return answersOf(nil, len(load), errNoSlot), d.leaseNow()
	}
	defer to.release()
	sent = d.leaseNow()
	if to.local {
		return d.appendHere(ctx, load), sent
	}
	resp, err := request(ctx, to, min(timeout, d.s.deps.LeaseTTL()), to.client.Append,
		appendRequest(d.s.deps.Self, load...))
	return answersOf(resp, len(load), err), sent
}

func (d *dispatcher) appendHere(ctx context.Context, load []Step) []error {
	ctx, cancel := context.WithTimeout(ctx, d.s.cfg.RequestTimeout)
	defer cancel()
	errs := make([]error, len(load))
	one := func(i int) {
		l, err := d.s.deps.Logs(load[i].Route.Partition)
		if err == nil {
			_, err = l.Append(ctx, flatten(load[i].batch))
		}
		errs[i] = err
	}
	var wg sync.WaitGroup
	for i := range load[1:] {
		wg.Go(func() { one(i + 1) })
	}
	one(0)
	wg.Wait()
	return errs
}
