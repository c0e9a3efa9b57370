package compression

import "time"

const (
	// fastRate is the rate of one stream, in bytes per second, from which no level can keep up with the network.
	fastRate = 300e6
	// strongRate is the rate below which a stream starts at the second level instead of the first.
	strongRate = 15e6
	// encodeShare is the part of the network's time that compression may take. The rest keeps the network busy when
	// the cost of blocks varies.
	encodeShare = 0.75
	// gain is how far one block moves the effort, for each unit by which its share differs from encodeShare.
	gain = 0.25
	// maxShare limits the influence of one block, which may have waited for a CPU.
	maxShare = 3
	// maxSkip is the most blocks that are sent untried after one that did not shrink.
	maxSkip = 32
)

// governor selects the level for each block of one stream. It does no I/O and reads no clock.
//
// A block is compressed while the network carries the previous one. The governor compares these two times, and raises
// or lowers its effort until the stream settles on the mix of levels that the CPU can sustain. It does not go by the
// rate alone: a stream that its own compression slows down would look like a slow network, and compress even harder.
type governor struct {
	// effort selects no compression below 1, the first level below 2, and so on.
	effort float64
	// active is set while the network is slow.
	active bool
	// skip is the number of blocks to send untried. backoff is its next value.
	skip, backoff int
}

// slow reports whether compression can help at a reported rate. Zero means that there is no report.
func slow(rate float64) bool { return 0 < rate && rate < fastRate }

// blockSize returns how much to compress at a time. The receiver sees no progress until a block is complete, so one
// must not take long.
func blockSize(rate float64) int { return int(min(maxBlock, max(minBlock, rate/4))) }

// choose returns the level for a block, or nil to send it as it is.
func (g *governor) choose(size int, rate float64) *level {
	if !g.active {
		g.effort = 1.5
		if rate < strongRate {
			g.effort++
		}
	}
	if g.active = slow(rate); !g.active || size < minBlock {
		return nil
	}
	switch {
	case g.skip > 0:
		g.skip--
		return nil
	case g.effort < 1:
		g.adjust(0)
		return nil
	}
	return &levels[min(int(g.effort), len(levels))-1]
}

// compressed records the result of a level, and reports whether the block has shrunk enough to be worth decompressing.
func (g *governor) compressed(original, payload int, elapsed time.Duration, rate float64) (worthwhile bool) {
	if payload > original-original/10 {
		g.skip, g.backoff = g.backoff, min(maxSkip, 2*g.backoff+1)
		g.effort = min(g.effort, 2.5) // the strongest level is too costly for probing
		return false
	}
	g.backoff = 0
	share := elapsed.Seconds() * rate / float64(payload)
	if g.effort < 2 && share > encodeShare {
		// The next step down sends the original. However small the payload, that is better only if it is faster.
		share = max(encodeShare, elapsed.Seconds()*rate/float64(original))
	}
	g.adjust(share)
	return true
}

// adjust moves the effort after a block whose compression took the given share of its time on the network.
func (g *governor) adjust(share float64) {
	g.effort = min(float64(len(levels)+1), max(0, g.effort+gain*(encodeShare-min(share, maxShare))))
}
