package liveness

import (
	"time"

	planev1 "github.com/naradctl/naradctl-plane/proto/naradplane/v1"
)

const (
	// ThroughputStep is the length of one interval of the copy throughput's history.
	ThroughputStep = 5 * time.Second
	// throughputSteps is the number of intervals that are reported: one hour.
	throughputSteps = 720
)

// Throughput is the history of the rate at which all destinations together received data.
type Throughput struct {
	Start time.Time
	// Rates has the mean bytes per second of each ThroughputStep since Start.
	Rates []uint64
	// Incomplete means that an agent that does not count its bytes received a move since Start.
	Incomplete bool
}

// copyHistory sums up the bytes that agents report to have received, by interval since origin.
type copyHistory struct {
	origin time.Time
	// ring also holds the current and the previous interval, which are still being reported.
	ring [throughputSteps + 2]struct {
		interval int
		bytes    float64
	}
	uncountedAt time.Time
}

func (h *copyHistory) intervalAt(t time.Time) int { return int(t.Sub(h.origin) / ThroughputStep) }

func (h *copyHistory) startOf(interval int) time.Time {
	return h.origin.Add(time.Duration(interval) * ThroughputStep)
}

// observe spreads the bytes that a node received between two of its reports evenly over that time.
func (h *copyHistory) observe(before, after *planev1.HeartbeatRequest, from, to time.Time) {
	if after.CopiedBytes == nil && len(after.GetMoves()) > 0 {
		h.uncountedAt = to
	}
	if before == nil || after.GetCopiedBytes() <= before.GetCopiedBytes() || !to.After(from) {
		return
	}
	rate := float64(after.GetCopiedBytes()-before.GetCopiedBytes()) / to.Sub(from).Seconds()
	last := h.intervalAt(to)
	for i := max(0, h.intervalAt(from), last-len(h.ring)+1); i <= last; i++ {
		slot := &h.ring[i%len(h.ring)]
		if slot.interval != i {
			slot.interval, slot.bytes = i, 0
		}
		start := h.startOf(i)
		overlap := min(to.Sub(start), ThroughputStep) - max(from.Sub(start), 0)
		slot.bytes += rate * overlap.Seconds()
	}
}

// read returns the throughput history. The history stops at least one ThroughputStep before now, because some nodes
// have yet to report the bytes that were copied since then.
func (h *copyHistory) read(now time.Time) Throughput {
	end := h.intervalAt(now) - 1
	first := max(0, end-throughputSteps)
	out := Throughput{Start: h.startOf(first)}
	out.Incomplete = h.uncountedAt.After(out.Start)
	for i := first; i < end; i++ {
		var rate uint64
		if slot := h.ring[i%len(h.ring)]; slot.interval == i {
			rate = uint64(slot.bytes/ThroughputStep.Seconds() + 0.5)
		}
		out.Rates = append(out.Rates, rate)
	}
	return out
}

// Throughput returns the copy throughput since the election, for at most the last hour.
func (t *Tracker) Throughput(now time.Time) Throughput {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.copied.read(now)
}
