package network

import (
	"math"
	"time"
)

// unlimited is the limit of a path that is not paced.
const unlimited = 0

const (
	// The queue's target is targetQueue plus the base divided by jitterDivisor, because long paths vary more. The
	// target is low because a freeze passes through the queue several times.
	targetQueue   = time.Millisecond
	jitterDivisor = 8
	// A larger measured jitter replaces that share of the base. The jitter decays over about jitterRounds rounds.
	jitterRounds = 32
	// A round above the target sets the limit at least minCut below the rate. The queue therefore empties regularly,
	// which shows the true base to a path that has started later.
	minCut = 0.1
	// The excess queue is drained within minDrainTime plus the time until a new limit shows its effect.
	minDrainTime = 20 * time.Millisecond
	// A round within the target raises the limit by firstGrowth, which acceleration multiplies in each further round.
	firstGrowth  = 0.02
	acceleration = 1.3
	// smoothing is the weight of the latest round in the rate.
	smoothing = 0.5
	// No round changes the limit by more than maxChange of the rate.
	maxChange = 0.5
	// headroom bounds the limit to a multiple of the rate, so that the limit does not grow while a disk is the
	// bottleneck.
	headroom = 2
	// minLimit is the lowest limit, in bytes per second. At a lower rate, the kernel's bursts are so far apart that the
	// link would fall idle between two rounds.
	minLimit = 256 << 10
	// maxRate is the rate, in bytes per second, above which a path is not paced. Such a link drains its queues
	// quickly, and its delays come from the CPUs.
	maxRate = 200e6

	// A trial has failed after trialRounds and trialTime, if the rate has fallen to trialShare.
	trialRounds = 4
	trialTime   = 600 * time.Millisecond
	trialShare  = 0.75
	// A path is starved at starvedShare of its peak rate. Sharing a link with max_moves_per_node copies leaves more.
	starvedShare = 0.125
	// A path is also starved once minLimit has prevented maxPreventedCuts cuts, because the rate then cannot fall far
	// enough for the other two rules. The count restarts when the limit has risen to recoveredLimit.
	maxPreventedCuts = 8
	recoveredLimit   = 2 * minLimit
	// The pause after a failure doubles from minPause to maxPause.
	minPause = 8 * time.Second
	maxPause = 32 * time.Second
)

// law is the state of the control law for one path. The zero value does not limit the path.
type law struct {
	// limit is the permitted bytes per second of all sockets together, or unlimited.
	limit float64
	// rate is the smoothed delivery rate, and peak is its maximum since the limit began.
	rate, peak float64
	// growth is the fraction by which the latest round has raised the limit.
	growth float64
	trial  trial
	// preventedCuts counts the rounds that called for a limit below minLimit.
	preventedCuts int
	// jitter estimates the delay that comes and goes regardless of the rate. lastQueue is the previous round's queue.
	jitter, lastQueue time.Duration

	// The path competes with other traffic, without a limit, until pausedUntil. pause is the period of the retries.
	pausedUntil time.Time
	pause       time.Duration
}

// trial is a series of rounds in which the queue was above its target, and has not halved.
type trial struct {
	rounds    int
	elapsed   time.Duration
	firstRate float64
	maxQueue  time.Duration
}

// step returns the state after a round that has ended at now.
func (l law) step(m measurement, now time.Time) law {
	if left := l.pausedUntil.Sub(now); left > 0 && left <= maxPause { // a longer wait means that the clock was set back
		return l
	}
	if m.rate > maxRate {
		return l.restart()
	}
	l = l.trackJitter(m)
	target := l.target(m.base)
	if l.limit == unlimited {
		// A limit begins only when the round trip has doubled. If other traffic has always filled the queue, the base
		// includes most of that queue, and the rest varies by less than the base.
		if m.queue <= target+m.base {
			return l
		}
		l.rate = m.rate
	}
	if m.queue <= target {
		return l.raise(m, target)
	}
	if l = l.lower(m, target); l.queueIsForeign() {
		return l.compete(now)
	}
	return l
}

// target returns the queue that the path tolerates.
func (l law) target(base time.Duration) time.Duration {
	return targetQueue + max(base/jitterDivisor, l.jitter)
}

// trackJitter updates the jitter. Paced copies fill a short queue slowly, so a jump by more than the lowest target has
// another cause, and a lower rate would not prevent it. The jitter is capped at the base, so a LAN keeps a low target.
func (l law) trackJitter(m measurement) law {
	l.jitter -= l.jitter / jitterRounds
	if l.limit != unlimited && l.lastQueue <= l.target(m.base) {
		excess := min(m.queue-l.lastQueue, m.base) - law{}.target(m.base)
		l.jitter = min(l.jitter+max(0, excess)/2, m.base)
	}
	l.lastQueue = m.queue
	return l
}

// restart removes the limit and forgets the rates. A pause continues.
func (l law) restart() law { return law{pausedUntil: l.pausedUntil, pause: l.pause} }

// raise probes for spare capacity. The steps grow while the queue stays empty, so that the share of a finished copy is
// soon used again.
func (l law) raise(m measurement, target time.Duration) law {
	l.trial = trial{}
	if m.queue > target/2 {
		l.growth = 0
	}
	// A path that has lost more of its peak rate grows faster, so that the shares of several paths do not drift apart.
	l.growth = min(max(l.growth*acceleration, firstGrowth*math.Sqrt(l.peak/l.rate)), maxChange)
	l.rate += smoothing * max(0, min(l.limit, headroom*m.rate)-l.rate)
	l.limit = max(l.limit, min(max(l.limit, l.rate)*(1+l.growth), headroom*m.rate))
	if l.limit >= recoveredLimit {
		l.preventedCuts = 0
	}
	return l
}

// lower drains the queue. While a queue stands, the delivery rates of all paths through the link add up to the link's
// capacity. If each path sends a fraction less than its rate, the queue thus shrinks by that fraction of the time.
func (l law) lower(m measurement, target time.Duration) law {
	l.rate += smoothing * (m.rate - l.rate)
	drainTime := minDrainTime + m.elapsed + m.base
	cut := min(minCut+(m.queue-target).Seconds()/drainTime.Seconds(), maxChange)
	if l.limit = l.rate * (1 - cut); l.limit < minLimit {
		l.limit = minLimit
		l.preventedCuts++
	}
	l.growth = 0
	l.peak = max(l.peak, min(l.rate, m.rate))
	l.trial = l.trial.extend(m, l.rate)
	return l
}

func (t trial) extend(m measurement, rate float64) trial {
	if t.rounds == 0 || m.queue < t.maxQueue/2 {
		return trial{rounds: 1, firstRate: rate, maxQueue: m.queue}
	}
	return trial{t.rounds + 1, t.elapsed + m.elapsed, t.firstRate, max(t.maxQueue, m.queue)}
}

// queueIsForeign reports whether the queue belongs to other traffic, which takes whatever the path gives up. A trial
// detects a steady queue quickly. The comparison with the peak detects a queue that comes and goes.
func (l law) queueIsForeign() bool {
	t := l.trial
	failed := t.rounds >= trialRounds && t.elapsed >= trialTime && l.rate < trialShare*t.firstRate
	return failed || l.rate < starvedShare*l.peak || l.preventedCuts >= maxPreventedCuts
}

// compete removes the limit for a while. The pause ends at a multiple of its period on the wall clock, so that all
// hosts try again together. Otherwise each copy would take the others for unrelated traffic, forever.
func (l law) compete(now time.Time) law {
	pause := minPause
	if now.Sub(l.pausedUntil) < minPause {
		pause = min(2*l.pause, maxPause)
	}
	return law{pausedUntil: now.Truncate(pause).Add(pause), pause: pause}
}

// binds reports whether the limit, rather than a disk or the peer, has determined the rate of a round.
func (l law) binds(m measurement) bool { return l.limit > minLimit && m.rate > 0.8*l.limit }
