package pacing

import (
	"math"
	"slices"
	"time"
)

// MinRate is the lowest limit, in bytes per second.
const MinRate = 8 << 20

const (
	// A latency is slow if it exceeds the baseline by the factor tolerance. On a fast disk, most of a request's time is
	// spent elsewhere, so up to fastTolerance is allowed as long as that adds no more than slack.
	tolerance     = 1.5
	fastTolerance = 3
	slack         = 4 * time.Millisecond
	// The baseline is this quantile of the undisturbed latencies.
	baselineQuantile = 0.95
	// slowShare is the share of slow latencies at which the rate stays constant.
	slowShare = 0.07
	// growth multiplies the rate after a window without slow latencies. No window lowers it by more than half.
	growth = 1.08
	// headroom limits the rate to a multiple of the throughput. Without it, the rate would grow without bound while the
	// network is the bottleneck, and lowering it would have no effect.
	headroom = 2
	// After a latency above Law.Harmless, the node is calm again once calmAfter windows had only harmless latencies.
	calmAfter = 16

	// negligibleRate is the throughput up to which latencies count as undisturbed. It is above the default scrub rate.
	negligibleRate = 20 << 20
	// The first measurement of the baseline ends after minBaseline latencies, or after remeasureFor if requests are
	// sparse. The baseline keeps the latest maxBaseline latencies, in groups of baselineGroup. One window adds at most
	// baselinePerWindow, because the baseline must cover more than an instant of a busy node.
	minBaseline       = 16
	maxBaseline       = 512
	baselineGroup     = 64
	baselinePerWindow = 16

	// After remeasureEvery of continuous work, the limit is MinRate for remeasureFor, so that the baseline follows
	// changes in the clients' own load.
	remeasureEvery = 30 * time.Second
	remeasureFor   = time.Second
	// restartAfter is how long there must be almost no work before the rate returns to its initial value.
	restartAfter = 3 * time.Second
)

// Law holds the parameters of the control law for one source of latencies.
type Law struct {
	// Initial is the rate at which work begins, in bytes per second. It may be infinite.
	Initial float64
	// Harmless is the threshold up to which a latency never counts as slow, whatever the baseline.
	Harmless time.Duration
	// Horizon is how long clients count as present after the latest latency.
	Horizon time.Duration
}

var (
	// Clients applies to the latency of client writes. Work starts slowly, because clients are known to be waiting.
	Clients = Law{Initial: 128 << 20, Harmless: time.Millisecond, Horizon: time.Second}
	// Probe applies to test writes on the disk of a service whose traffic is unknown. Work starts at full speed,
	// because the service may be idle.
	Probe = Law{Initial: math.Inf(1), Harmless: 5 * time.Millisecond, Horizon: 5 * time.Second}
)

// window holds the work and the latencies between two steps of the control law.
type window struct {
	elapsed   time.Duration
	work      int64 // bytes
	latencies []time.Duration
}

// state is the memory of the control law.
type state struct {
	rate float64
	// undisturbed holds the latest latencies that background work has not affected, oldest first.
	undisturbed []time.Duration
	// disturbed is the time since the baseline was measured. idle is the time since there was notable work.
	disturbed, idle time.Duration
	// sampled is set by the first latency. sinceFirst and sinceLast are the ages of the first and the latest latency.
	sampled               bool
	sinceFirst, sinceLast time.Duration
	// untilCalm is the number of windows with only harmless latencies that must still pass before the node is calm.
	untilCalm int
}

// calm reports whether all recent latencies were harmless. No baseline could make such a latency slow, so a calm node
// does not hold work back to measure the baseline.
func (s state) calm() bool { return s.sampled && s.untilCalm == 0 }

// measuring reports whether work is held back to measure the baseline.
func (s state) measuring() bool {
	first := len(s.undisturbed) < minBaseline && s.sinceFirst < remeasureFor
	return !s.calm() && (first || s.disturbed >= remeasureEvery)
}

func (l Law) start() state { return state{rate: l.Initial} }

// limit returns the permitted rate in bytes per second.
func (l Law) limit(s state) float64 {
	if math.IsInf(s.rate, 1) {
		return s.rate // nothing has been slow yet
	}
	if s.measuring() {
		return MinRate
	}
	return s.rate
}

// step returns the state after a window. It does not modify s.
//
// The logarithm of the rate changes in proportion to the share of slow latencies, so the rate settles where that share
// is slowShare even if a window has only a few latencies.
func (l Law) step(s state, w window) state {
	throughput := float64(w.work) / w.elapsed.Seconds()
	negligible := throughput <= negligibleRate
	// Without a baseline, every latency above Harmless is slow, so the rate falls until the baseline can be measured.
	// Isolated requests never yield a baseline, because the limit has expired before each of them.
	isolated := len(s.undisturbed) == 0 && len(w.latencies) == 1 && s.sinceLast+w.elapsed-w.latencies[0] > l.Horizon
	if len(w.latencies) > 0 && w.work > 0 && l.limit(s) == s.rate && !isolated {
		s.rate = l.adjust(s.rate, throughput, l.slowShareOf(s, w.latencies))
	}
	s = l.observe(s, w)
	if len(w.latencies) > 0 && s.calm() {
		// This throughput has proved harmless, so the rate may exceed it by the margin that the latencies leave. With
		// sparse requests, growth alone would take seconds to double the rate.
		margin := float64(l.Harmless) / float64(max(slices.Max(w.latencies), 1))
		s.rate = max(s.rate, min(margin, headroom)*throughput)
	}
	if negligible {
		s.undisturbed = remember(s.undisturbed, w.latencies)
	}
	remeasuring := s.disturbed >= remeasureEvery
	s.disturbed += w.elapsed
	if s.disturbed >= remeasureEvery+remeasureFor || negligible && !remeasuring || s.calm() {
		s.disturbed = 0
	}
	if s.idle += w.elapsed; !negligible || headroom*throughput > s.rate {
		s.idle = 0
	}
	if s.idle >= restartAfter {
		s.rate = l.Initial
	}
	return s
}

// observe records whether a window had latencies, and whether they were harmless.
func (l Law) observe(s state, w window) state {
	if s.sampled {
		s.sinceFirst += w.elapsed
		s.sinceLast += w.elapsed
	}
	if len(w.latencies) == 0 {
		return s
	}
	s.sampled, s.sinceLast = true, 0
	s.untilCalm = max(s.untilCalm-1, 0)
	if slices.Max(w.latencies) > l.Harmless {
		s.untilCalm = calmAfter
	}
	return s
}

// slowShareOf returns the share of latencies that are slow.
func (l Law) slowShareOf(s state, latencies []time.Duration) float64 {
	base := baseline(s.undisturbed)
	threshold := max(l.Harmless, min(fastTolerance*base, time.Duration(tolerance*float64(base))+slack))
	slow := 0
	for _, d := range latencies {
		if d > threshold {
			slow++
		}
	}
	return float64(slow) / float64(len(latencies))
}

// baseline returns the lowest quantile among the complete groups of latencies, so that a burst of other work on the
// host does not raise it. With less than one group it uses all latencies.
func baseline(latencies []time.Duration) time.Duration {
	var lowest time.Duration
	size := min(len(latencies), baselineGroup)
	for end := len(latencies); end > 0 && end >= size; end -= size {
		q := slices.Sorted(slices.Values(latencies[end-size : end]))[int(baselineQuantile*float64(size))]
		if end == len(latencies) || q < lowest {
			lowest = q
		}
	}
	return lowest
}

// adjust returns the next rate, given the share of slow latencies at a throughput.
func (l Law) adjust(rate, throughput, slow float64) float64 {
	factor := max(math.Pow(growth, 1-slow/slowShare), 0.5)
	ceiling := headroom * throughput
	switch {
	case factor >= 1:
		return min(rate*factor, max(rate, ceiling, l.Initial))
	case throughput < MinRate && rate > headroom*MinRate:
		return rate // so little work is not the cause
	}
	return max(min(rate, ceiling)*factor, MinRate)
}

// remember appends an evenly spaced sample of latencies to undisturbed, and returns the latest maxBaseline values.
func remember(undisturbed, latencies []time.Duration) []time.Duration {
	out := slices.Clip(undisturbed)
	n := min(len(latencies), baselinePerWindow)
	for i := range n {
		out = append(out, latencies[i*len(latencies)/n])
	}
	return out[max(0, len(out)-maxBaseline):]
}
