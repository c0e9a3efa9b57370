package move

import (
	"bytes"
	"slices"
	"time"

	"github.com/naradctl/naradctl-plane/internal/cluster"
)

// attempt handles the results of the phases from Beginning to Installing.
func (c *stepper) attempt() {
	s := &c.s
	if f, ok := c.in.Event.(Failed); ok {
		s.Hinted = s.Hinted || f.Hint
		if f.Outage {
			c.countOutage(f.Message)
		}
		if f.Standby {
			c.countStandbyFailure(f.Message)
		}
		if f.Remedy.Action == cluster.CheckSourceDisk {
			c.countReadError(f.Message)
		}
		if s.Phase == Installing {
			// The rename may have happened without its sync. Rolling back is safe, because CompleteMove was not sent
			// (I8).
			s.LastError = f.Message
			c.enter(RollingBack)
			return
		}
		if s.Phase == Preparing {
			s.Failures = max(s.Failures, s.Ungranted)
			s.Ungranted++
		}
		c.retryAttempt(f.Message, f.Blocked)
		return
	}
	switch e := c.in.Event.(type) {
	case Begun:
		s.Reached, s.SourceIncarnation = true, e.Incarnation
		s.Handoff, s.Nonce = 0, cluster.Nonce{}
		s.Stats.Warm = e.Warm
		c.measured(e.Measured, true)
	case Measured:
		c.measured(e, false)
	case Copied:
		c.copied(e)
	case FreezeGranted:
		c.frozen(e)
	case Verified:
		s.Stats.FrozenReadBytes += e.Read
		c.next(Installing)
	case Succeeded:
		s.Placed = true
		c.enter(Flipping)
	}
}

// shortTail is the predicted tail copy time below which another pass cannot shorten the freeze, because a request and a
// sync take that long anyway.
const shortTail = time.Millisecond

// A pass over rewritten files must remove 1/minGain of the lag for another one to follow.
const minGain = 5

// endsCatchUp decides whether to stop pre-copying, and reports whether the tail is small. s.Missing is the tail before
// the last pass, and m.Missing the tail after it. afterPaced means that the pass was slowed down, so a poor gain does
// not count. The freeze must not depend on the partition's size, so a tail is small only if the rest is verified.
func endsCatchUp(s State, m Measured, set cluster.Settings, afterPaced bool) (stop, small bool) {
	tailTime, negligible := copyTime(m.Missing, max(s.Bandwidth, 1)), shortTail
	quick := tailTime <= set.FreezeBudget
	exhausted := s.Passes-s.PacedPasses >= set.MaxPasses || s.Stalls >= set.StallPasses
	if m.Rewrites {
		// Stopping and starting a service takes longer than the budget, so the tail need not fit into the budget.
		quick, negligible = true, set.FreezeBudget
		// Each pass reads all rewritten files on both nodes, so the first pass that gains little is also the last.
		gainedLittle := s.Passes > 0 && !afterPaced && !m.Skipped && m.Missing > s.Missing-s.Missing/minGain
		exhausted = exhausted || gainedLittle && m.Unconfirmed == 0
	}
	small = m.Unconfirmed == 0 && (m.Missing == 0 || m.Missing <= set.LagBytes && s.Bandwidth > 0 && quick)
	if s.Reaching { // a forced promotion follows, which has no freeze in which to copy a tail
		return exhausted || m.Missing == 0, small
	}
	// Even a small tail gets another pass while passes halve it, because each of them shortens the freeze.
	shrinking := (s.halvedBy(m) || afterPaced) && tailTime > negligible
	return exhausted || small && !shrinking, small
}

// halvedBy reports whether the last pass has halved the tail. The first pass is expected to.
func (s State) halvedBy(m Measured) bool { return s.Passes == 0 || m.Missing <= s.Missing/2 }

// measured records a measurement, and starts another pass or ends the catch-up.
func (c *stepper) measured(m Measured, save bool) {
	s := &c.s
	afterPaced := c.pace(m)
	if s.Passes > 0 && !afterPaced {
		if m.Missing >= s.Missing {
			s.Stalls++
		} else {
			s.Stalls = 0
		}
	}
	stop, small := endsCatchUp(*s, m, c.in.Settings, afterPaced)
	s.Total, s.Missing = m.Total, m.Missing
	s.ReadHWM = max(s.ReadHWM, m.HWM)
	s.noteStaged(m)
	// A held move may copy nothing for days, and then has no pass that would save its state. Save changed metadata
	// here, or a forced promotion after a restart would bring back a group that was deleted.
	save = save || s.Held && m.Missing == 0 && !bytes.Equal(s.Meta, m.Meta)
	s.Meta = m.Meta
	if save {
		c.emit(Save)
	}
	switch {
	case s.Reaching && stop:
		c.start()
	case s.Reaching:
		c.next(Copying)
	case s.Held != c.in.Held:
		// A standby is measured differently while its move is held.
		c.resetCatchUp()
		c.next(Measuring)
	case s.Ready || s.Rehearsing:
		c.keepUp(m)
	case stop:
		c.caughtUp(small)
	default:
		c.next(Copying)
	}
	// Invariant I9: staged records count as acknowledged only below the journaled ReadHWM, so it precedes the pass.
	if s.Phase == Copying && m.HWM > 0 && !slices.Contains(c.out, Save) {
		c.out = slices.Insert(c.out, 0, Save)
	}
}

// pace decides whether the next pass may be paced, and reports whether the previous pass was paced. A slow pass leaves
// a long tail, so the freeze is decided only by passes at full speed. Pacing is lifted once the tail is small or stops
// halving. If files are rewritten, only the first pass is paced, because the files change faster than a paced pass can
// copy.
func (c *stepper) pace(m Measured) (afterPaced bool) {
	s := &c.s
	if !c.in.Pacing || s.Unpaced {
		return false
	}
	s.PacedPasses, afterPaced = s.Passes, s.Passes > 0
	converging := s.halvedBy(m) && m.Missing > c.in.Settings.LagBytes && !m.Rewrites
	s.Unpaced = afterPaced && !converging || s.Reaching || len(s.StandbyErrors) > 0
	return afterPaced
}

// A standby is outrun once its source has written outrunFrom bytes, if that is more than 1/outrunRatio of what the
// standby has received. Sources keep only a limited backlog: Redis at least 256 MiB or half its memory.
const (
	outrunFrom  = 16 << 20
	outrunRatio = 8
)

// Outrun reports whether a standby falls behind, so that pacing has to be lifted before its pass ends. The arguments
// count the bytes since the pass began.
func Outrun(written, received uint64) bool {
	return written >= outrunFrom && written > received/outrunRatio
}

// copyTime predicts how long n bytes take at a bandwidth in bytes per second.
func copyTime(n, bandwidth cluster.Bytes) time.Duration {
	return time.Duration(float64(n) / float64(bandwidth) * float64(time.Second))
}

func (c *stepper) copied(e Copied) {
	s := &c.s
	if c.in.Received == 0 {
		s.Stats.Bytes += e.Bytes
	}
	s.StagedHWM = s.ReadHWM
	if s.Phase == CopyingTail {
		s.Stats.FrozenReadBytes += e.Bytes
		c.next(Verifying)
		return
	}
	if s.Ready {
		c.copiedWhileReady(e)
		return
	}
	s.Passes++
	s.Stats.Passes++
	if e.Bytes > 0 {
		s.Failures, s.LastError, s.Blocked = 0, "", false
		if e.Elapsed > 0 {
			bw := cluster.Bytes(float64(e.Bytes) / e.Elapsed.Seconds())
			if s.Bandwidth > 0 {
				bw = (bw + s.Bandwidth) / 2
			}
			s.Bandwidth = max(bw, 1)
		}
		// Journal the manifest: a forced promotion needs it even if this node restarts while the source is dead.
		c.emit(Save)
	}
	c.next(Measuring)
}

func (c *stepper) frozen(e FreezeGranted) {
	s := &c.s
	s.SourceIncarnation, s.Handoff, s.Nonce = e.Incarnation, e.Handoff, e.Nonce
	s.ReadHWM = max(s.ReadHWM, e.HWM)
	s.Meta = e.Meta
	s.FrozenAt, s.FrozenFor = c.in.Now, e.FrozenFor
	s.Revertible = e.Revertible
	s.Stats.FrozenReadBytes, s.StandbyErrors, s.Ungranted = 0, nil, 0
	// Invariant I7: the handoff token must be durable before the copy is installed.
	c.emit(Save)
	c.next(CopyingTail)
}
