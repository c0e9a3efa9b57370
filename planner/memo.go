package planner

import "github.com/naradctl/naradctl-plane/internal/cluster"

// cachedPlan is the plan that a Board keeps between calls.
type memo struct {
	state
	valid bool
	// todo lists the planned changes by class, in order, and planned is their number. Entries are not removed when they
	// start; their class changes instead.
	todo    [classes][]int32
	planned int
	blocked []Blocked
	cooling int
	// unbalanced is set if some node stays above its share because none of its partitions can move yet.
	short bool
	// drift is the total change in partition sizes since the plan was made, in KiB. It is tracked only when balancing
	// by bytes.
	drift int64
	// progressed is set when a move or a cooldown has ended since the plan was made.
	progressed bool
}

// maySeparateMore reports whether the plan, whose remainder is r, is used up and a new one could separate more
// followers from their parents.
func (m *memo) maySeparateMore(r Result) bool {
	return m.progressed && (m.unseparated || len(m.remote) > 0) && len(r.Moves)+r.Waiting+r.OnHold+r.Deferred == 0
}

// invalidate drops the cached plan.
func (b *Board) forget() { b.memo.valid = false }

// replan computes and caches a new plan.
func (b *Board) remake(lim Limits) {
	m := &b.memo
	m.reset(&b.facts, lim)
	m.desire()
	m.planned = 0
	for c := range m.todo {
		m.todo[c] = m.todo[c][:0]
	}
	for i := range m.dest {
		if c := m.classOf(int32(i)); c != staying {
			m.todo[c] = append(m.todo[c], int32(i))
			m.planned++
		}
	}
	m.short = m.surplus > 0 || m.uneven
	m.drift, m.progressed = 0, false
	m.blocked = m.hindered()
	m.cooling = m.kept()
	m.valid = true
}

// countCooling counts the partitions that would move for balance if they were not in their cooldown.
func (s *state) kept() int {
	n := 0
	for i := 0; s.surplus > 0 && i < len(s.kinds); i++ {
		if at := s.pos[i]; s.kinds[i] == resting && s.excess[at] > 0 {
			s.excess[at]--
			s.surplus--
			n++
		}
	}
	return n
}

// admitCached returns the part of the cached plan that the limits allow. ok is false if there is no valid plan.
func (b *Board) recall(lim Limits) (r Result, ok bool) {
	m := &b.memo
	if !m.valid || m.lim.HighDiskPercent != lim.HighDiskPercent || m.lim.ByBytes != lim.ByBytes {
		return Result{}, false
	}
	if r, ok = m.admit(lim); !ok {
		m.valid = false
	}
	return r, ok
}

// trackSize records a new size of partition i, and drops the plan once sizes have drifted too far.
func (b *Board) weighAnew(i int32, bytes cluster.Bytes) {
	m := &b.memo
	if !m.lim.ByBytes || bytes == b.bytes[i] {
		return
	}
	if m.drift += abs(heftOf(signed(bytes)) - b.heft(i)); m.drift > m.fair/driftShare {
		b.forget()
	}
}

// trackAssignment applies a change of partition i to the cached plan, or drops the plan if it did not expect the
// change.
func (b *Board) follow(i, owner, target int32, cools bool) {
	m := &b.memo
	was, had := b.owner[i], b.target[i]
	k := m.kinds[i]
	switch {
	case owner == was && target == had:
	case owner == was && target != none && target == m.dest[i]:
		// The move started as planned.
		m.kinds[i], m.dest[i], m.unsettled[i] = inFlight, none, false
	case owner == was && target == none && m.classOf(i) == cancelled:
		m.unsettled[i] = false
	case owner == had && target == none && k == inFlight && b.marks[i]&immobile != 0:
		m.kinds[i], m.progressed = anchored, true
	case owner == had && target == none && k == inFlight:
		m.progressed = true
		// The move flipped. The partition already counted at its target, but can now be chosen again.
		if m.kinds[i] = home; m.short {
			b.forget()
			return
		}
	default:
		b.forget()
		return
	}
	switch k = m.kinds[i]; {
	case cools && k == home && m.dest[i] == none:
		m.kinds[i] = resting
	case !cools && k == resting:
		m.progressed = true
		if m.kinds[i] = home; m.short {
			b.forget()
		}
	case cools && k == home:
		b.forget()
	}
}
