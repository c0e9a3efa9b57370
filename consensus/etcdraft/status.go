package etcdraft

import (
	"go.etcd.io/raft/v3"

	"github.com/naradctl/naradctl-plane/consensus"
)

// Status implements consensus.Backend. Lag and Active are as of the last tick.
func (b *Backend) Status() consensus.Status {
	b.status.Lock()
	s := b.status.last
	b.status.Unlock()
	s.AppliedIndex = b.sm.AppliedIndex()
	s.CommitIndex = max(s.CommitIndex, s.AppliedIndex)
	return s
}

// Changed implements consensus.Backend.
func (b *Backend) Changed() <-chan struct{} {
	b.status.Lock()
	defer b.status.Unlock()
	return b.status.changed
}

// publish updates the status. Unless full is set, it recomputes the members only if the leader, term or membership has
// changed.
func (b *Backend) publish(full bool) {
	c := &b.status
	c.Lock()
	defer c.Unlock()
	st, members, old := b.driver.Status(), b.driver.members.Load(), c.last
	changed := uint64(old.Leader) != st.Lead || old.Term != st.GetTerm() || c.members != members
	if !full && !changed {
		c.last.CommitIndex = st.GetCommit()
		return
	}
	s := b.snapshotStatus()
	switch leads := s.IsLeader(); {
	case leads && !old.IsLeader():
		c.over = make(chan struct{})
	case !leads && old.IsLeader():
		close(c.over)
	}
	c.last, c.members = s, members
	if changed {
		close(c.changed)
		c.changed = make(chan struct{})
	}
}

// snapshotStatus computes the status. Loop only. It allocates a new Members slice, because readers keep the old one.
func (b *Backend) snapshotStatus() consensus.Status {
	st := b.driver.Status()
	s := consensus.Status{
		Self: b.self, Leader: consensus.ID(st.Lead), Term: st.GetTerm(), CommitIndex: st.GetCommit(),
		Stalled: b.driver.stalled(), Clones: b.transport.clones(),
	}
	progress := b.driver.progress()
	leads := b.driver.leads()
	for _, m := range b.driver.members.Load().sorted() {
		m.Address = b.transport.addressOf(m)
		ms := consensus.MemberStatus{Member: m, Outdated: b.loop.outdated[uint64(m.ID)]}
		ms.Stalled = b.driver.memberStalled(uint64(m.ID))
		if pr, ok := progress[uint64(m.ID)]; ok {
			ms.Lag, ms.Active = b.driver.lag(pr), b.follows(uint64(m.ID))
			if m.ID == b.self {
				ms.Lag = 0
			}
		} else if leads {
			ms.Lag = b.driver.lastIndex
		} else if st.Lead == raft.None {
			// Without a leader, every live voter requests votes. The randomized election timeout is up to twice the
			// minimum.
			ms.Active = b.heardWithin(uint64(m.ID), 3*uint64(b.cfg.ElectionTicks))
		}
		s.Members = append(s.Members, ms)
	}
	return s
}
