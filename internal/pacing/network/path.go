package network

import (
	"sync"
	"time"

	"github.com/naradctl/naradctl-plane/internal/pacing"
)

const (
	// A path is sampled every sampleInterval. After idleAfter without waiting data, its limit is outdated, and the
	// interval is idleInterval, because a replication stream may be almost idle for days.
	sampleInterval = 5 * time.Millisecond
	idleAfter      = 3 * time.Second
	idleInterval   = 100 * time.Millisecond
	// minSocketRate is guaranteed to each socket, in bytes per second, so that no read times out.
	minSocketRate = 32 << 10
)

// path paces the copies to one peer. Its sockets share one limit, because they share the queues, and because most
// responses are too short to find a limit of their own. A goroutine samples the path while the path has flows.
type path struct {
	pacer *pacing.Pacer

	mu       sync.Mutex
	flows    map[*flow]struct{}
	sampling bool
	// busyAt is when data was last waiting to be sent.
	busyAt time.Time
	base   baseDelay
	round  round
	law    law
}

// flow is one response or stream of a copy, until the kernel has sent its data. path.mu guards the mutable fields.
type flow struct {
	path   *path
	socket socket
	job    *pacing.Job
	// stopWatch cancels the removal that would follow the lifting of the job's pacing.
	stopWatch func() bool

	stats socketStats
	limit float64
	// burst is the number of bytes that left in the latest interval in which any did.
	burst int64
	// waiting means that the flow has data that its receiver accepts. Only such flows share the limit.
	waiting bool
	// advanced means that the flow has delivered data in this round. A stalled move must not count as paced.
	advanced bool
	// written means that the handler has returned.
	written bool
}

// add starts to pace a socket. It returns nil if the job is not paced or the socket has no statistics.
func (p *path) add(s socket, job *pacing.Job) *flow {
	stats, ok := s.stats()
	if !ok {
		return nil
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	f := &flow{path: p, socket: s, job: job, stats: stats, waiting: true}
	if f.stopWatch = job.AfterLift(f.remove); f.stopWatch == nil {
		return nil
	}
	p.flows[f] = struct{}{}
	p.applyLimit(time.Now())
	if !p.sampling {
		p.sampling = true
		go p.run()
	}
	return f
}

// remove ends the pacing of a flow. It may be called repeatedly.
func (f *flow) remove() {
	f.path.mu.Lock()
	defer f.path.mu.Unlock()
	f.removeLocked()
}

func (f *flow) removeLocked() {
	f.stopWatch()
	f.setLimit(unlimited)
	delete(f.path.flows, f)
}

func (f *flow) markWritten() {
	f.path.mu.Lock()
	defer f.path.mu.Unlock()
	f.written = true
}

func (f *flow) setLimit(limit float64) {
	if limit != f.limit {
		f.limit = limit
		f.socket.setLimit(limit)
	}
}

// run samples the path until no flow is left.
func (p *path) run() {
	for last, interval := time.Now(), sampleInterval; interval > 0; {
		time.Sleep(interval)
		now := time.Now()
		interval = p.tick(now, now.Sub(last))
		last = now
	}
}

// tick takes one sample. It returns the time until the next sample, or zero if no flow is left.
func (p *path) tick(now time.Time, elapsed time.Duration) time.Duration {
	p.mu.Lock()
	defer p.mu.Unlock()
	if s, busy := p.sample(now, elapsed); busy {
		p.busyAt, p.round = now, p.round.add(s)
	}
	if p.round.complete(p.base.value, p.law.limit != unlimited) {
		p.endRound(now)
	}
	p.applyLimit(now)
	if p.sampling = len(p.flows) > 0; !p.sampling {
		return 0
	}
	if now.Sub(p.busyAt) > idleAfter && p.waitingFlows() == 0 {
		return idleInterval
	}
	return sampleInterval
}

// sample reads the sockets, and removes the flows that have ended. busy means that data was waiting at both ends of
// the interval. Any other interval measures the sender rather than the network.
func (p *path) sample(now time.Time, elapsed time.Duration) (s sample, busy bool) {
	s.elapsed = elapsed
	var weighted float64
	for f := range p.flows {
		stats, open := f.socket.stats()
		if !open {
			f.removeLocked()
			continue
		}
		p.base = p.base.observe(stats.minRoundTrip, now)
		busy = busy || stats.unsent > 0 && f.stats.unsent > 0
		f.advanced = f.advanced || stats.delivered > f.stats.delivered
		s.delivered += stats.delivered - f.stats.delivered
		// A receiver with a full buffer delays its acknowledgements. The packets are then in no queue.
		if !stats.blockedSince(f.stats) {
			s.inFlight += stats.inFlight
			weighted += float64(stats.inFlight) * float64(stats.roundTrip)
		}
		f.update(stats)
	}
	s.roundTrip = time.Duration(weighted / float64(max(s.inFlight, 1)))
	return s, busy
}

// update records a socket's statistics, and removes the flow shortly before its end.
//
// The kernel waits after each burst, and applies a higher limit only at the next acknowledgement. The last two bursts
// therefore leave without a limit. Otherwise the connection's next response, which may belong to a freeze, would wait.
func (f *flow) update(stats socketStats) {
	if sent := stats.delivered + stats.inFlight - f.stats.delivered - f.stats.inFlight; sent > 0 {
		f.burst = sent
	}
	f.waiting = stats.unsent > 0 && !stats.blockedSince(f.stats)
	f.stats = stats
	if f.written && stats.unsent <= 2*f.burst {
		f.removeLocked()
	}
}

func (p *path) endRound(now time.Time) {
	m := p.round.measure(p.base.value)
	for f := range p.flows {
		if f.waiting && f.advanced && p.law.binds(m) {
			f.job.NoteDelay(m.elapsed)
		}
		f.advanced = false
	}
	p.law = p.law.step(m, now)
	p.round = round{}
}

// applyLimit divides the path's limit equally among the flows that have data to send.
func (p *path) applyLimit(now time.Time) {
	if now.Sub(p.busyAt) > idleAfter || p.pacer.Disabled() {
		p.law, p.round = p.law.restart(), round{}
	}
	each := p.law.limit
	if each != unlimited {
		each = max(each/float64(max(p.waitingFlows(), 1)), minSocketRate)
	}
	for f := range p.flows {
		f.setLimit(each)
	}
}

func (p *path) waitingFlows() (n int) {
	for f := range p.flows {
		if f.waiting {
			n++
		}
	}
	return n
}

// expired reports whether the path holds nothing that a later copy could use.
func (p *path) expired(now time.Time) bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	return !p.sampling && now.Sub(p.base.seenAt) > baseLifetime && now.Sub(p.busyAt) > maxPause
}
