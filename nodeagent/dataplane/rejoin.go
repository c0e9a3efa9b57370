package dataplane

import (
	"context"
	"maps"
	"time"

	"github.com/naradctl/naradctl-plane/internal/cluster"
)

const (
	// Requests wait only for a queue that has outlasted rejoinAfter deliveries. Most queues end sooner without help,
	// and waiting for those would add to the producers' latency after every freeze.
	rejoinAfter = 8
	// rejoinTimeout is how long a request waits for its partitions' queues to be delivered. That takes one sync of the
	// queue and about two appends.
	rejoinTimeout = 250 * time.Millisecond
	// After a timeout, no request waits for the same owner for rejoinBackoff, so that a slow owner delays few requests.
	// The backoff doubles with each further timeout, up to maxRejoinBackoff.
	rejoinBackoff    = 5 * time.Second
	maxRejoinBackoff = time.Minute
)

// ownerBackoff is a period in which no request waits for the queues of one owner.
type ownerBackoff struct {
	length time.Duration
	until  time.Time
}

// awaitQueues holds a request back while short queues of its partitions are being delivered to healthy owners. A record
// must not overtake a queue, so busy producers would otherwise refill the queue forever, and every record would be
// written twice. Key order does not depend on this wait, because route checks the queue again.
func (a *directAppender) awaitQueues(ctx context.Context, chunks []*chunk) {
	deadline := time.Now().Add(rejoinTimeout)
	for _, c := range chunks {
		for a.d.s.in.refilled(c.partition) {
			route, available := a.ownerAvailable(c.partition)
			if !available || a.isSlow(route.Owner) {
				break
			}
			if time.Now().After(deadline) {
				a.markSlow(route.Owner)
				break
			}
			if !wait(ctx, a.d.s.life.Done(), time.Now().Add(queuePoll)) {
				return
			}
		}
	}
}

func (a *directAppender) isSlow(owner cluster.NodeID) bool {
	a.mu.Lock()
	defer a.mu.Unlock()
	return time.Now().Before(a.backoffs[owner].until)
}

func (a *directAppender) markSlow(owner cluster.NodeID) {
	a.mu.Lock()
	defer a.mu.Unlock()
	now := time.Now()
	if a.backoffs == nil {
		a.backoffs = map[cluster.NodeID]ownerBackoff{}
	}
	// An owner has recovered if no timeout followed soon after the end of the backoff.
	maps.DeleteFunc(a.backoffs, func(_ cluster.NodeID, b ownerBackoff) bool { return now.Sub(b.until) > b.length })
	if b := a.backoffs[owner]; !now.Before(b.until) { // concurrent timeouts count once
		length := min(max(2*b.length, rejoinBackoff), maxRejoinBackoff)
		a.backoffs[owner] = ownerBackoff{length, now.Add(length)}
	}
}

// refilled reports whether producers keep refilling a partition's queue, although one batch could deliver the queue.
func (in *ingress) refilled(p cluster.PartitionID) bool {
	in.mu.Lock()
	defer in.mu.Unlock()
	q := in.mu.queues[p]
	if q == nil || q.deliveries < rejoinAfter {
		return false
	}
	size := q.disk.bytes
	for i := 0; i < len(q.mem) && size <= batchBytes; i++ {
		size += q.mem[i].size
	}
	return size <= batchBytes && (size > 0 || in.accepting(p))
}
