package etcdraft_test

import (
	"bytes"
	"fmt"
	"slices"
	"syscall"
	"testing"

	"go.etcd.io/raft/v3/raftpb"
	"google.golang.org/protobuf/proto"

	"github.com/naradctl/naradctl-plane/consensus"
	"github.com/naradctl/naradctl-plane/consensus/consensustest"
	"github.com/naradctl/naradctl-plane/consensus/etcdraft"
	"github.com/naradctl/naradctl-plane/consensus/etcdraft/logstoretest"
	"github.com/naradctl/naradctl-plane/test/rig/must"
)

// scripted is member 1 of three voters. The test plays the leader, member 2, and decides when each queue advances.
type scripted struct {
	*sim
	*simMember
	appends, applies []*raftpb.Message
}

func newScripted(t *testing.T) *scripted {
	s := newSim(t, 0)
	return &scripted{sim: s, simMember: s.members[0]}
}

// collect queues the driver's work, and puts its messages into s.net.
func (s *scripted) collect() {
	for w, ok := s.driver.Ready(); ok; w, ok = s.driver.Ready() {
		s.net = append(s.net, w.Messages...)
		if w.Append != nil {
			s.appends = append(s.appends, w.Append)
		}
		if w.Apply != nil {
			s.applies = append(s.applies, w.Apply)
		}
	}
}

func (s *scripted) persist() {
	s.t.Helper()
	s.collect()
	must.OK(s.t, s.driver.Persist(s.appends, nil))
	s.net = append(s.net, s.driver.Persisted(s.appends)...)
	s.appends = nil
	s.collect()
}

func (s *scripted) apply() {
	s.t.Helper()
	a, err := s.driver.Apply(s.applies)
	must.OK(s.t, err)
	s.driver.Applied(a)
	s.applies = nil
}

func (s *scripted) wantVoters(want ...uint64) {
	s.t.Helper()
	if got := s.driver.RaftVoters(); !slices.Equal(got, want) {
		s.t.Fatalf("raft's voters are %v, want %v", got, want)
	}
}

func (s *scripted) hasSent(kind raftpb.MessageType) bool {
	return slices.ContainsFunc(s.net, func(m *raftpb.Message) bool { return m.GetType() == kind })
}

func fromLeader(kind raftpb.MessageType, term uint64) *raftpb.Message {
	return &raftpb.Message{Type: kind.Enum(), From: new(uint64(2)), To: new(uint64(1)), Term: new(term)}
}

// appendMessage carries entries that follow the bootstrap record.
func appendMessage(commit uint64, entries []*raftpb.Entry) *raftpb.Message {
	m := fromLeader(raftpb.MsgApp, entries[0].GetTerm())
	m.Index, m.LogTerm, m.Commit, m.Entries = new(uint64(1)), new(uint64(1)), new(commit), entries
	return m
}

func voter(id uint64) consensus.Member {
	name := fmt.Sprint(id)
	return consensus.Member{ID: consensus.ID(id), Name: name, Address: name, StoreID: name, Role: consensus.Voter}
}

// joins returns entries of term 2, from index 2 on, that add and then promote each member.
func (s *scripted) joins(ids ...uint64) (entries []*raftpb.Entry) {
	for _, id := range ids {
		add, err := s.driver.LearnerChange(voter(id))
		must.OK(s.t, err)
		for _, cc := range []*raftpb.ConfChange{add, {Type: raftpb.ConfChangeAddNode.Enum(), NodeId: new(id)}} {
			data, err := proto.Marshal(cc)
			must.OK(s.t, err)
			entries = append(entries, &raftpb.Entry{
				Type: raftpb.EntryConfChange.Enum(), Index: new(uint64(len(entries) + 2)), Term: new(uint64(2)),
				Data: data,
			})
		}
	}
	return entries
}

// stateAt returns a state without commands.
func stateAt(t *testing.T, index uint64, metadata []byte) consensus.Snapshot {
	m := consensustest.Open(&consensustest.Disk{})
	for i := range index {
		_, err := m.Apply([]consensus.Entry{{Index: i + 1, Metadata: metadata}})
		must.OK(t, err)
	}
	snap, err := m.Snapshot()
	must.OK(t, err)
	return snap
}

func snapshotMessage(index, term uint64, voters ...uint64) *raftpb.Message {
	m := fromLeader(raftpb.MsgSnap, term)
	m.Snapshot = &raftpb.Snapshot{Metadata: logstoretest.Meta(index, term)}
	m.Snapshot.Metadata.ConfState.Voters = voters
	return m
}

func (s *scripted) stepSnapshot(index, term uint64, voters ...uint64) {
	var members []consensus.Member
	for _, id := range voters {
		members = append(members, voter(id))
	}
	var body bytes.Buffer
	_, err := stateAt(s.t, index, etcdraft.BootstrapMetadata("sim", members)).WriteTo(&body)
	must.OK(s.t, err)
	s.snapshots[index] = body.Bytes()
	must.OK(s.t, s.driver.Step(snapshotMessage(index, term, voters...)))
}

func TestQueuedChangesDoNotOverrideASnapshot(t *testing.T) {
	for name, c := range map[string]struct {
		commit, snapshot uint64
		voters           []uint64
	}{
		"the learner has been promoted": {2, 20, []uint64{1, 2, 3, 4}},
		"the voter has been removed":    {3, 20, []uint64{1, 2, 3}},
		// Raft ignores these snapshots, so the changes are still needed.
		"the snapshot is committed":  {3, 3, []uint64{1, 2, 3, 4}},
		"the snapshot is in the log": {2, 3, []uint64{1, 2, 3, 4}},
	} {
		for _, readyFirst := range []bool{true, false} {
			t.Run(fmt.Sprint(name, "/Ready before Applied=", readyFirst), func(t *testing.T) {
				s := newScripted(t)
				must.OK(t, s.driver.Step(appendMessage(c.commit, s.joins(4))))
				s.persist()
				s.stepSnapshot(c.snapshot, 2, c.voters...)
				if readyFirst {
					s.collect()
				}
				s.apply()
				s.persist()
				s.apply()
				s.wantVoters(c.voters...)
			})
		}
	}
}

func TestAppliedChangesSurviveACrash(t *testing.T) {
	s := newScripted(t)
	must.OK(t, s.driver.Step(appendMessage(3, s.joins(4))))
	s.persist()
	s.apply()
	s.crash(s.simMember)
	s.wantVoters(1, 2, 3, 4)
}

// A torn write keeps a batch's entries without its commit index. Two of the first three voters are no quorum of five.
func TestNoCampaignSeveralChangesBehindTheLog(t *testing.T) {
	s := newScripted(t)
	must.OK(t, s.log.Save(logstoretest.State(2, 0, 1), s.joins(4, 5)))
	s.crash(s.simMember)
	must.OK(t, s.driver.Campaign())
	s.persist()
	if s.hasSent(raftpb.MsgPreVote) {
		t.Fatalf("the member campaigns among %v", s.driver.RaftVoters())
	}
	s.apply()
	s.wantVoters(1, 2, 3, 4) // the last change may be uncommitted
}

func TestVotesAreRequestedOnceTheTermIsDurable(t *testing.T) {
	s := newScripted(t)
	must.OK(t, s.driver.Step(fromLeader(raftpb.MsgTimeoutNow, 1)))
	s.collect()
	if s.hasSent(raftpb.MsgVote) {
		t.Fatal("the member can win a term that it would forget in a crash")
	}
	s.persist()
	if !s.hasSent(raftpb.MsgVote) {
		t.Fatal("no vote was requested")
	}
}

// fillingLog fails the first write after a snapshot.
type fillingLog struct {
	etcdraft.LogStore
	failed bool
}

func (l *fillingLog) Save(hs *raftpb.HardState, entries []*raftpb.Entry) error {
	if !l.failed && l.SnapshotMeta().GetIndex() > etcdraft.BootstrapIndex {
		l.failed = true
		return syscall.ENOSPC
	}
	return l.LogStore.Save(hs, entries)
}

func TestRetriedBatchResumesAfterItsSnapshot(t *testing.T) {
	s := newScripted(t)
	s.driver.UseLog(&fillingLog{LogStore: s.log})
	must.OK(t, s.driver.Step(appendMessage(1, logstoretest.Entries(2, 30, 2))))
	s.collect()
	s.stepSnapshot(20, 3, 1, 2, 3)
	s.collect()
	refused(t, "the first attempt", s.driver.Persist(s.appends, nil), syscall.ENOSPC)
	s.persist()
	if got := logstoretest.Dump(t, s.log); got != "snapshot 3/20 state 3/0/20\n" || s.machine.Restores() != 1 {
		t.Fatalf("after %d restores the log is:\n%s", s.machine.Restores(), got)
	}
}

// A deposed leader's sender can pin a state that has just been replaced, while the log still has the old entries.
func TestSnapshotIsNotSentWithTheTermOfAReplacedEntry(t *testing.T) {
	s := newScripted(t)
	must.OK(t, s.driver.Step(appendMessage(1, logstoretest.Entries(2, 30, 2))))
	s.persist()
	s.stepSnapshot(20, 3, 1, 2, 3)
	s.collect()
	must.OK(t, s.driver.Restore(logstoretest.Meta(20, 3)))
	snap, err := s.machine.Snapshot()
	must.OK(t, err)
	if m, err := s.driver.SnapshotMessage(&raftpb.Message{}, snap); err == nil {
		t.Fatalf("the state of term 3 is sent as %v", m.GetSnapshot())
	}
}

func TestSnapshotReplacesADivergedLogOfTheSameLength(t *testing.T) {
	c := running(t, 3)
	c.Isolate(0, true)
	c.stop(c.hosts[1])
	c.stop(c.hosts[2])
	h, ctx := c.hosts[0], consensustest.Context(t)
	install := func(index, term uint64) {
		state := stateAt(t, index, h.machine.Metadata())
		consensustest.Eventually(t, "the spool is free", func() bool {
			return h.backend.ReceiveSnapshot(ctx, snapshotMessage(index, term, 1, 2, 3), state) == nil
		})
		consensustest.Eventually(t, "the snapshot is installed", func() bool {
			must.OK(t, h.backend.Err())
			return h.machine.AppliedIndex() == index
		})
	}
	install(100, 100) // replaces whatever an election has appended
	install(100, 100) // is ignored, and must free the spool
	m := appendMessage(100, logstoretest.Entries(101, 110, 101))
	m.Index, m.LogTerm = new(uint64(100)), new(uint64(100))
	must.OK(t, h.backend.Receive(ctx, m))
	consensustest.Eventually(t, "the entries are appended", func() bool { return h.backend.Status().Term == 101 })
	install(110, 102)
}
