package network

import (
	"fmt"
	"math"
	"math/rand/v2"
	"slices"
	"testing"
	"time"
)

const ms = time.Millisecond

// epoch is a multiple of every pause.
var epoch = time.Unix(1_800_000_000, 0).Truncate(maxPause)

// link is a fluid model of one bottleneck with a FIFO. Its clock advances by sampleInterval.
type link struct {
	capacity     float64 // bytes per second
	base, buffer time.Duration
	senders      []*sender
	now          time.Duration
	// freeAt is when the queue will be empty.
	freeAt time.Duration
}

// sender has a congestion window that grows until the buffer overflows. Unless the sender is a download, the real
// control law limits it too.
type sender struct {
	download bool
	window   float64
	lostAt   time.Duration
	flight   []chunk
	inFlight float64
	total    float64

	roundTrip time.Duration
	base      baseDelay
	round     round
	law       law
}

type chunk struct {
	bytes           float64
	sentAt, ackedAt time.Duration
}

func (l *link) join(download bool) *sender {
	s := &sender{download: download, window: l.capacity * (l.base + sampleInterval).Seconds() / 4}
	s.base = s.base.observe(l.base+l.queue(), epoch.Add(l.now)) // the handshake
	l.senders = append(l.senders, s)
	return s
}

func (l *link) queue() time.Duration { return max(0, l.freeAt-l.now) }

// run advances the clock. It returns the median queue, and the share of the capacity that the copies have used.
func (l *link) run(d time.Duration) (queue time.Duration, share float64) {
	const resolution = 200 * time.Microsecond
	var queues []time.Duration
	for end := l.now + d; l.now < end; {
		for range sampleInterval / resolution {
			l.now += resolution
			for _, s := range l.senders {
				l.receive(s)
				l.send(s, resolution)
			}
		}
		queues = append(queues, l.queue())
		for _, s := range l.senders {
			if !s.download {
				share += s.total / l.capacity / d.Seconds()
				s.control(epoch.Add(l.now))
			}
		}
	}
	slices.Sort(queues)
	return queues[len(queues)/2], share
}

func (l *link) receive(s *sender) {
	for ; len(s.flight) > 0 && s.flight[0].ackedAt <= l.now; s.flight = s.flight[1:] {
		c := s.flight[0]
		s.inFlight -= c.bytes
		s.total += c.bytes
		s.roundTrip = c.ackedAt - c.sentAt
		s.base = s.base.observe(s.roundTrip, epoch.Add(l.now))
	}
}

func (l *link) send(s *sender, elapsed time.Duration) {
	if l.queue() > l.buffer && l.now-s.lostAt > 2*(l.base+l.buffer) {
		s.window, s.lostAt = 0.7*s.window, l.now
	}
	bytes := min(s.window-s.inFlight, 2*l.capacity*elapsed.Seconds())
	if allowed := s.law.limit * elapsed.Seconds(); s.law.limit != unlimited && allowed < bytes {
		bytes = allowed
	} else {
		s.window += l.capacity * elapsed.Seconds() / 25
	}
	if bytes > 0 {
		l.freeAt = max(l.freeAt, l.now) + time.Duration(bytes/l.capacity*float64(time.Second))
		s.flight = append(s.flight, chunk{bytes, l.now, l.freeAt + l.base})
		s.inFlight += bytes
	}
}

func (s *sender) control(now time.Time) {
	s.round = s.round.add(sample{sampleInterval, int64(s.total), int64(s.inFlight), s.roundTrip})
	s.total = 0
	if s.round.complete(s.base.value, s.law.limit != unlimited) {
		s.law, s.round = s.law.step(s.round.measure(s.base.value), now), round{}
	}
}

func (l *link) expectPaced(t *testing.T, d time.Duration) {
	t.Helper()
	if queue, share := l.run(d); queue > 10*ms || share < 0.9 {
		t.Errorf("until %s, the median queue was %s, and the copies used %.2f of the link", l.now, queue, share)
	}
}

// onEachLink runs a test on slow and fast links, in a LAN and in a WAN.
func onEachLink(t *testing.T, test func(t *testing.T, l *link)) {
	for _, mbit := range []float64{24, 1000} {
		for _, base := range []time.Duration{ms / 5, 30 * ms} {
			t.Run(fmt.Sprintf("%.0f Mbit, %s", mbit, base), func(t *testing.T) {
				test(t, &link{capacity: mbit * 125e3, base: base, buffer: 150 * ms})
			})
		}
	}
}

func TestCopiesUseTheLinkAndKeepItsQueueShort(t *testing.T) {
	onEachLink(t, func(t *testing.T, l *link) {
		for range 4 {
			l.join(false)
		}
		l.expectPaced(t, 30*time.Second)
		l.senders = l.senders[:1]
		l.expectPaced(t, 15*time.Second)
		l.join(false)
		l.expectPaced(t, 30*time.Second)
	})
}

func TestCopyKeepsItsShareBesideADownload(t *testing.T) {
	for name, downloadFirst := range map[string]bool{"earlier download": true, "later download": false} {
		t.Run(name, func(t *testing.T) {
			onEachLink(t, func(t *testing.T, l *link) {
				l.join(downloadFirst)
				l.run(10 * time.Second)
				l.join(!downloadFirst)
				const fairShare = 0.5
				if _, share := l.run(time.Minute); share < fairShare/1.5 {
					t.Errorf("the copy got %.2f of the link", share)
				}
			})
		})
	}
}

// Copies that compete look like downloads to each other.
func TestPacingResumesAfterADownload(t *testing.T) {
	onEachLink(t, func(t *testing.T, l *link) {
		for range 3 {
			l.join(false)
		}
		l.run(5 * time.Second)
		l.join(true)
		l.run(40 * time.Second)
		l.senders = l.senders[:3]
		l.run(maxPause)
		l.expectPaced(t, 20*time.Second)
	})
}

// On a path with jitter, the delay does not depend on the rate, and often falls below the target.
func TestJitterDoesNotStarveACopy(t *testing.T) {
	for _, capacity := range []float64{600e3, 1.5e6, 3e6, 100e6} {
		t.Run(fmt.Sprintf("%.1f MB per second", capacity/1e6), func(t *testing.T) { testJitter(t, capacity) })
	}
}

func testJitter(t *testing.T, capacity float64) {
	const rounds = 20_000
	for percent := 0; percent <= 100; percent += 5 {
		rng := rand.New(rand.NewPCG(1, 1))
		var l law
		var total float64
		for i := range rounds {
			m := measurement{elapsed: minRound, rate: capacity}
			if l.limit != unlimited {
				m.rate = min(l.limit, capacity)
			}
			if rng.IntN(100) < percent {
				m.queue = time.Duration(rng.Int64N(int64(10 * ms)))
			}
			total += m.rate
			l = l.step(m, epoch.Add(time.Duration(i)*minRound))
		}
		want := 0.9
		if 30 < percent && percent < 60 {
			want = 0.5 // the copies of other hosts cause the same pattern
		}
		if share := total / rounds / capacity; share < want {
			t.Errorf("with %d %% of the rounds delayed, the copy ran at %.2f of its rate", percent, share)
		}
	}
}

// A limit that begins in TCP's slow start has never seen the rate that the path can carry.
func TestForeignDelayDoesNotHoldACopyAtTheLowestLimit(t *testing.T) {
	m := measurement{elapsed: 200 * ms, rate: minLimit, base: 80 * ms, queue: 100 * ms}
	l := law{}.step(m, epoch)
	if l.limit != minLimit {
		t.Fatalf("the first limit is %.0f", l.limit)
	}
	for elapsed := m.elapsed; l.limit != unlimited; elapsed += m.elapsed {
		if elapsed > 3*time.Second {
			t.Fatalf("the limit is still %.0f after %s", l.limit, elapsed)
		}
		m.rate, m.queue = l.limit, 30*ms
		l = l.step(m, epoch.Add(elapsed))
	}
}

func TestLimitStaysFiniteAndNearTheRate(t *testing.T) {
	rng := rand.New(rand.NewPCG(2, 2))
	var l law
	for i := range 100_000 {
		m := measurement{
			elapsed: minRound, rate: math.Pow(10, 3+7*rng.Float64()),
			base: time.Duration(rng.Int64N(int64(ms))), queue: time.Duration(rng.IntN(2)*rng.IntN(2000)) * ms,
		}
		l = l.step(m, epoch.Add(time.Duration(i)*time.Second))
		tooLow := l.limit != unlimited && (l.limit < minLimit || l.limit < m.rate/4 && m.queue > 10*ms)
		if math.IsNaN(l.limit) || l.limit > headroom*maxRate || tooLow || m.rate > maxRate && l.limit != unlimited {
			t.Fatalf("%+v leads to %+v", m, l)
		}
	}
}

func TestClockThatIsSetBackDoesNotProlongAPause(t *testing.T) {
	full := measurement{elapsed: minRound, rate: 1e6, queue: 100 * ms}
	paused := law{}.compete(epoch)
	if l := paused.step(full, epoch.Add(time.Second)); l.limit != unlimited {
		t.Errorf("the limit is %.0f during the pause", l.limit)
	}
	if l := paused.step(full, epoch.Add(-time.Hour)); l.limit == unlimited {
		t.Error("the pause continues an hour before its start")
	}
}

func TestBurstIsNoStandingQueue(t *testing.T) {
	var r round
	for _, inFlight := range []int64{60_000, 30_000, 0, 60_000, 30_000} {
		r = r.add(sample{elapsed: 10 * ms, delivered: 25_000, inFlight: inFlight, roundTrip: 20 * ms})
	}
	if m := r.measure(ms); m.queue != 0 || m.rate != 2.5e6 {
		t.Errorf("measured %+v", m)
	}
}

func TestBaseDelayFollowsALongerRoute(t *testing.T) {
	b := baseDelay{}.observe(ms, epoch).observe(40*ms, epoch.Add(baseLifetime))
	if later := b.observe(40*ms, epoch.Add(baseLifetime+time.Second)); b.value != ms || later.value != 40*ms {
		t.Errorf("the base is %s, and %s after its lifetime", b.value, later.value)
	}
}

// The delay of a long path can vary by much more than the target, although no link on the path is full.
func TestCopyKeepsItsRateOnALongPathWithJitter(t *testing.T) {
	const capacity, rounds, base = 5e6, 5_000, 80 * ms
	for _, mean := range []time.Duration{5 * ms, 10 * ms, 15 * ms, 20 * ms, 30 * ms} {
		rng := rand.New(rand.NewPCG(3, 3))
		l := law{}.step(measurement{elapsed: base, rate: capacity, base: base, queue: 2 * base}, epoch)
		var total float64
		for i := range rounds {
			m := measurement{
				elapsed: base, rate: capacity, base: base, queue: time.Duration(rng.ExpFloat64() * float64(mean)),
			}
			if l.limit != unlimited {
				m.rate = min(l.limit, capacity)
			}
			total += m.rate
			l = l.step(m, epoch.Add(time.Duration(i)*base))
		}
		if share := total / rounds / capacity; share < 0.9 {
			t.Errorf("with a mean jitter of %s, the copy ran at %.2f of its rate", mean, share)
		}
	}
}
