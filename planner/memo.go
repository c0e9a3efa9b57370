package planner

import "github.com/naradctl/naradctl-plane/internal/cluster"

// memo is the plan that a board remembers.
type memo struct {
	state
	valid bool
	// todo lists what was planned by class, in order; planned is how many that are. An entry that was taken up
	// has another class since.
	todo    [classes][]int32
	planned int
	blocked []Blocked
	cooling int
	// short says that some node keeps more than its share, since none of it may be picked now.
	short bool
	// drift is by how much partitions were found lighter or heavier since the plan was made, in KiB. Only counted when
	// bytes are balanced.
	drift int64
	// progressed is set when a move or a cooldown has ended since the plan was made.
	progressed bool
}

// maySeparateMore reports whether the plan, whose remainder is r, is used up and a new one could separate more
// followers from their parents.
func (m *memo) maySeparateMore(r Result) bool {
	return m.progressed && (m.unseparated || len(m.remote) > 0) && len(r.Moves)+r.Waiting+r.OnHold+r.Deferred == 0
}

// forget makes the next plan a new one.
func (b *Board) forget() { b.memo.valid = false }

// remake plans.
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

// kept counts what should move and rests.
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

// recall returns what of the plan fits the limits; ok is false when there is no plan, or none that stands.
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

// weighAnew makes the next plan a new one when so much was written that the present one evens out something else.
func (b *Board) weighAnew(i int32, bytes cluster.Bytes) {
	m := &b.memo
	if !m.lim.ByBytes || bytes == b.bytes[i] {
		return
	}
	if m.drift += abs(heftOf(signed(bytes)) - b.heft(i)); m.drift > m.fair/driftShare {
		b.forget()
	}
}

// follow carries a change of partition i over to the plan, or forgets it.
func (b *Board) follow(i, owner, target int32, cools bool) {
	m := &b.memo
	was, had := b.owner[i], b.target[i]
	k := m.kinds[i]
	switch {
	case owner == was && target == had:
	case owner == was && target != none && target == m.dest[i]:
		// It was started as planned: from now on it is a move in flight.
		m.kinds[i], m.dest[i], m.unsettled[i] = inFlight, none, false
	case owner == was && target == none && m.classOf(i) == cancelled:
		m.unsettled[i] = false
	case owner == had && target == none && k == inFlight && b.marks[i]&immobile != 0:
		m.kinds[i], m.progressed = anchored, true
	case owner == had && target == none && k == inFlight:
		m.progressed = true
		// It flipped, and counts where it counted. Now it may be picked.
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
