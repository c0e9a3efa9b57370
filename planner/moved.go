package planner

import "slices"

// Balancing by bytes and balancing around full disks take several plans, because space that a move frees cannot be used
// before the move has ended. A later plan could then choose a partition that an earlier one has already copied, for a
// small gain. So a Board remembers these partitions, and balances with the others until the cluster changes.

// moveMemory records a Board's moves since the last change of its pool.
type moveMemory struct {
	// moved lists the partitions with the mark arrived. Results share it, so it is only appended to or replaced.
	moved []PartitionID
	// recording is set once a plan may need later ones. Otherwise one plan is exact, and no partition moves twice.
	recording bool
	// drift is the total change of partition sizes in KiB, and mass the size of the pool when recording began.
	drift, mass int64
}

// changed drops the cached plan and the memory of moves, because the pool's nodes, partitions or rules have changed.
func (b *Board) changed() {
	b.invalidate()
	for i := 0; len(b.memory.moved) > 0 && i < len(b.marks); i++ {
		b.marks[i] &^= arrived
	}
	b.memory = moveMemory{}
}

// startRecording begins to remember moved partitions if balancing may take further plans: when balancing by bytes, when
// free space limits the plan, or during disk relief.
func (b *Board) startRecording() {
	m := &b.cache
	if b.memory.recording || !m.lim.ByBytes && !m.spaceLimited && len(m.relief) == 0 {
		return
	}
	b.memory.recording = true
	for n := range m.nodes {
		b.memory.mass += m.nodeMass(int32(n))
	}
}

// record remembers partition i as moved if its owner is about to change. It forgets all moved partitions once the
// pool's sizes have drifted too far. Call record before storing the new owner and size.
func (b *Board) record(i, owner int32, bytes Bytes) {
	if !b.memory.recording {
		return
	}
	if b.memory.drift += abs(massOf(signed(bytes)) - b.mass(i)); b.memory.drift <= b.memory.mass/driftShare {
		if owner != b.owner[i] {
			b.remember(i)
		}
	} else if len(b.memory.moved) > 0 {
		b.changed()
	} else {
		b.memory.mass, b.memory.drift = b.memory.mass+b.memory.drift, 0
	}
}

func (b *Board) remember(i int32) {
	if b.marks[i]&arrived == 0 {
		b.marks[i] |= arrived
		b.memory.moved = append(b.memory.moved, b.id(i))
	}
}

// recall marks the partitions of View.Moved as already moved. It ignores partitions of other pools.
func (b *Board) recall(moved []PartitionID) {
	for _, p := range moved {
		if t := b.findTopic(p.Topic); t != none {
			if i := b.at(t, p.Index); i != none {
				b.remember(i)
			}
		}
	}
}

// movedList returns the partitions that the board remembers as moved, for Result.Moved or View.Moved.
func (b *Board) movedList() []PartitionID { return slices.Clip(b.memory.moved) }

// releaseSettled makes settled partitions movable again, and returns a function that undoes it. Follower separation
// uses it, because it matters more than an additional move.
func (s *state) releaseSettled() (undo func()) {
	var released []int
	for i, k := range s.kinds {
		if k == settled {
			s.kinds[i], released = home, append(released, i)
		}
	}
	return func() {
		for _, i := range released {
			if s.dest[i] == none {
				s.kinds[i] = settled
			}
		}
	}
}
