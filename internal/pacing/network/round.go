package network

import "time"

// A round needs enough samples and packets to measure a rate.
const (
	minRound      = 20 * time.Millisecond
	minRoundBytes = 12 << 10
)

// sample describes the sockets of one path, at the end of an interval in which data was waiting to be sent.
type sample struct {
	elapsed time.Duration
	// delivered counts the bytes that the peer has acknowledged in the interval.
	delivered int64
	inFlight  int64
	// roundTrip is the kernel's smoothed estimate.
	roundTrip time.Duration
}

// round accumulates the samples between two steps of the control law. The zero value is empty.
type round struct {
	elapsed                  time.Duration
	delivered                int64
	minInFlight, maxInFlight int64
	roundTrip                time.Duration
}

func (r round) add(s sample) round {
	if r.elapsed == 0 {
		r.minInFlight = s.inFlight
	}
	return round{
		elapsed:     r.elapsed + s.elapsed,
		delivered:   r.delivered + s.delivered,
		minInFlight: min(r.minInFlight, s.inFlight),
		maxInFlight: max(r.maxInFlight, s.inFlight),
		roundTrip:   s.roundTrip,
	}
}

// complete reports whether the round is long enough. Under a limit, a round delivers more than was ever in flight, and
// so includes the gap after a burst. Without a limit, TCP's slow start would fill the queue before such a round ended.
func (r round) complete(base time.Duration, limited bool) bool {
	need := int64(minRoundBytes)
	if limited {
		need += r.maxInFlight
	}
	return r.elapsed >= max(minRound, base) && r.delivered >= need
}

// measurement is the result of a complete round.
type measurement struct {
	elapsed time.Duration
	// rate is the delivered bytes per second.
	rate float64
	// base is the round trip of the empty path, and queue is the delay that was added during the whole round.
	base, queue time.Duration
}

// measure returns the result of a complete round.
//
// A burst, or a receiver that waits for a CPU, also prolongs the round trip, and a lower rate would cure neither. Only
// a standing queue holds packets at every sample. The delay is therefore capped at the time that the fewest bytes in
// flight account for (Little's law).
func (r round) measure(base time.Duration) measurement {
	rate := float64(r.delivered) / r.elapsed.Seconds()
	held := time.Duration(float64(r.minInFlight) / rate * float64(time.Second))
	return measurement{elapsed: r.elapsed, rate: rate, base: base, queue: max(0, min(r.roundTrip, held)-base)}
}

// baseLifetime is how long the lowest round trip is trusted, because routes change. The kernel's own minimum expires
// after the same time.
const baseLifetime = 5 * time.Minute

// baseDelay is the lowest recent round trip to a peer. A socket's own minimum is not enough: a connection that was
// opened during another copy has never seen the empty path.
type baseDelay struct {
	value  time.Duration
	seenAt time.Time
}

func (b baseDelay) observe(roundTrip time.Duration, now time.Time) baseDelay {
	if roundTrip <= b.value || now.Sub(b.seenAt) > baseLifetime {
		return baseDelay{roundTrip, now}
	}
	return b
}
