package compression

import "time"

const (
	// sampleTime is how long streams are observed, in total, for each update of the estimate.
	sampleTime = 30 * time.Millisecond
	// waitFactor means that the network is the bottleneck if the receiver waits for at least a quarter of the time.
	waitFactor = 4
	// Receiving proofBytes within proofTime, on all streams together, proves a network of over 2 Gbit/s. It is more
	// than socket buffers hold.
	proofBytes = 32 << 20
	proofTime  = 130 * time.Millisecond
	// proofLifetime is how long such a proof, or any estimate, is trusted.
	proofLifetime = time.Minute
)

// sample describes the arrival of some frames. The times exclude those in which the sender had nothing to send.
type sample struct {
	bytes         int
	elapsed, wait time.Duration
}

// meter estimates the rate at which the network delivers one stream from a peer. It does no I/O and reads no clock.
//
// The estimate is the rate that a stream achieves, if its receiver spends enough time waiting. It rises without limit
// as the waiting ends, because then the receiver is the bottleneck. A shortage of CPU also causes waits, and
// compression would make it worse; so a network that has proven fast counts as fast for a while.
type meter struct {
	rate     float64
	measured time.Time
	pending  sample

	fastUntil time.Time
	// burst counts the bytes of all streams.
	burst struct {
		bytes int
		start time.Time
	}
}

// received counts bytes from any stream towards the proof of a fast network.
func (m *meter) received(bytes int, now time.Time) {
	if now.Sub(m.burst.start) > proofTime {
		m.burst.start, m.burst.bytes = now, 0
	}
	if m.burst.bytes += bytes; m.burst.bytes >= proofBytes {
		m.fastUntil = now.Add(proofLifetime)
	}
}

// add records a sample from any stream.
func (m *meter) add(s sample, now time.Time) {
	s = sample{m.pending.bytes + s.bytes, m.pending.elapsed + max(s.elapsed, s.wait), m.pending.wait + s.wait}
	if m.pending = s; s.elapsed < sampleTime {
		return
	}
	// Even reads that need not wait take some time. The square keeps that from looking like a network.
	waiting := min(1, waitFactor*s.wait.Seconds()/s.elapsed.Seconds())
	perByte := max(waiting*waiting*s.elapsed.Seconds()/float64(s.bytes), 1/(2*fastRate))
	if now.Sub(m.measured) < proofLifetime {
		perByte = (perByte + 3/m.rate) / 4
	}
	m.rate, m.measured, m.pending = 1/perByte, now, sample{}
}

func (m *meter) provenFast(now time.Time) bool { return now.Before(m.fastUntil) }

// estimate returns the rate in bytes per second, or zero if compression cannot help or nothing is known.
func (m *meter) estimate(now time.Time) float64 {
	if m.provenFast(now) || !slow(m.rate) || now.Sub(m.measured) >= proofLifetime {
		return 0
	}
	return m.rate
}
