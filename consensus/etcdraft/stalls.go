package etcdraft

import (
	"math"

	"go.etcd.io/raft/v3"
	"go.etcd.io/raft/v3/raftpb"

	"github.com/naradctl/naradctl-plane/consensus"
	"github.com/naradctl/naradctl-plane/consensus/internal/stall"
)

// Raft's heartbeats need no storage, so a leader whose disk hangs would lead forever. The Driver therefore measures how
// long its work waits, and a stalled leader transfers leadership. The transfer needs no write by the old leader.
//
// Followers report their own waits in two fields of MsgHeartbeatResp that raft does not use: Index for the log, and
// RejectHint for the state machine. Older versions neither set nor read these fields.

const (
	// abstainElections is how many election timeouts a stalled member leaves to the others before it campaigns.
	abstainElections = 3
	// withholdElections is how many election timeouts a follower's log may hang before the leader stops sending entries
	// and snapshots. Raft would repeat them after every heartbeat, and the follower would queue each response.
	withholdElections = 10
)

// stalls tracks the progress of this member's storage and, on the leader, that of the followers' storage.
type stalls struct {
	appends, applies stall.Queue
	own              stall.Detector
	followers        map[uint64]*followerStorage
	// leaderless counts the ticks since a leader was known.
	leaderless int
	// attempts counts the transfers, so that a successor that did not take over is not the next choice.
	attempts int
}

// followerStorage is a follower's latest report. All numbers are ticks.
type followerStorage struct {
	stall.Detector
	appendWait, applyWait, age int
}

// stalled reports whether this member has stopped writing or applying the log.
func (d *Driver) stalled() bool { return d.stalls.own.Stalled() }

// memberStalled reports whether a member is known to be stalled. Only the leader knows that of other members.
func (d *Driver) memberStalled(id uint64) bool {
	if id == uint64(d.id) {
		return d.stalled()
	}
	f := d.stalls.followers[id]
	return f != nil && f.Stalled()
}

// tickStalls advances the measurements, and starts a transfer if this member leads and is stalled.
func (d *Driver) tickStalls() {
	s, st := d.stalls, d.rn.BasicStatus()
	s.appends.Tick()
	s.applies.Tick()
	s.own.Tick(max(s.appends.Waited(), s.applies.Waited()), d.lastIndex)
	if s.leaderless++; st.Lead != raft.None {
		s.leaderless = 0
	}
	for id, f := range s.followers {
		f.Tick(max(f.appendWait, f.applyWait), d.lastIndex)
		if f.age++; f.age >= d.election {
			delete(s.followers, id)
		}
	}
	if st.RaftState != raft.StateLeader || st.LeadTransferee != raft.None || !s.own.ShouldHandOver() {
		return
	}
	if successors := d.successors(); len(successors) > 0 {
		d.rn.TransferLeader(successors[s.attempts%len(successors)])
		s.attempts++
	}
}

// successors returns the healthy voters that can replace this stalled leader. There are none unless a quorum can write
// its votes, because the transfer would otherwise leave the cluster without any leader.
func (d *Driver) successors() (healthy []uint64) {
	s, progress, voters := d.stalls, d.progress(), d.ConfState().GetVoters()
	votes := 0
	if s.appends.Waited() < d.election {
		votes++ // only this member's state machine is stalled
	}
	for _, id := range voters {
		f := s.followers[id]
		if f == nil || f.appendWait >= d.election || progress[id].Match < s.own.RequiredIndex() {
			continue
		}
		votes++
		if !f.Slow() {
			healthy = append(healthy, id)
		}
	}
	if votes <= len(voters)/2 {
		return nil
	}
	return healthy
}

// admitInbound records a follower's report, and reports whether raft should receive m.
func (d *Driver) admitInbound(m *raftpb.Message) bool {
	switch m.GetType() {
	case raftpb.MsgTimeoutNow:
		return !d.stalled()
	case raftpb.MsgHeartbeatResp:
		f := d.stalls.followers[m.GetFrom()]
		if f == nil {
			f = &followerStorage{Detector: stall.NewDetector(d.election)}
			d.stalls.followers[m.GetFrom()] = f
		}
		f.appendWait, f.applyWait = int(min(m.GetIndex(), math.MaxInt32)), int(min(m.GetRejectHint(), math.MaxInt32))
		f.age = 0
	}
	return true
}

// admitOutbound adds this member's report to a heartbeat response, and reports whether m should be sent. Raft
// tolerates the loss of any message.
func (d *Driver) admitOutbound(m *raftpb.Message) bool {
	s := d.stalls
	switch m.GetType() {
	case raftpb.MsgHeartbeatResp:
		m.Index, m.RejectHint = new(uint64(s.appends.Waited())), new(uint64(s.applies.Waited()))
	case raftpb.MsgPreVote:
		return !d.stalled() || s.leaderless >= abstainElections*d.election
	case raftpb.MsgApp, raftpb.MsgSnap:
		f := s.followers[m.GetTo()]
		hung := f != nil && f.appendWait >= withholdElections*d.election
		if hung && m.GetType() == raftpb.MsgSnap {
			d.ReportSnapshot(consensus.ID(m.GetTo()), false)
		}
		return !hung
	}
	return true
}
