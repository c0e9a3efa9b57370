package etcdraft

import (
	"context"
	"fmt"
	"sync/atomic"
	"testing"
	"time"

	"go.etcd.io/raft/v3/raftpb"
	"go.uber.org/zap"

	"github.com/naradctl/naradctl-plane/consensus"
	"github.com/naradctl/naradctl-plane/consensus/consensustest"
	"github.com/naradctl/naradctl-plane/test/rig/must"
)

// slowLog blocks each save until it is released, while held is set.
type slowLog struct {
	*MemLog
	hold    chan struct{} // receives one value for each save that waits
	release chan struct{}
	held    atomic.Bool
	without atomic.Int64 // counts saves without entries
}

func (l *slowLog) Save(hs *raftpb.HardState, entries []*raftpb.Entry) error {
	if l.held.Load() {
		l.hold <- struct{}{}
		<-l.release
	}
	if len(entries) == 0 {
		l.without.Add(1)
	}
	return l.MemLog.Save(hs, entries)
}

// startOn runs a sole voter on log. It never ticks.
func startOn(t *testing.T, log *slowLog) *Backend {
	t.Helper()
	n, err := New(Config{Name: "a", AdvertiseAddress: "127.0.0.1:1", DataDir: t.TempDir(), TickInterval: time.Hour},
		zap.NewNop())
	must.OK(t, err)
	sm := consensustest.Open(&consensustest.Disk{})
	first := consensus.Member{ID: 1, Name: "a", Address: "127.0.0.1:1", StoreID: "a", Role: consensus.Voter}
	if _, err := sm.Apply([]consensus.Entry{
		{Index: BootstrapIndex, Metadata: BootstrapMetadata("c", []consensus.Member{first})},
	}); err != nil {
		t.Fatal(err)
	}
	d, err := NewDriver(DriverConfig{
		ID: 1, Log: log, StateMachine: sm, ClusterID: "c", ElectionTicks: 10, HeartbeatTicks: 1,
		MaxMessageBytes: 1 << 20, MaxInflightMessages: 8,
	})
	must.OK(t, err)
	b := startBackend(n, d)
	t.Cleanup(func() {
		if err := b.Stop(); err != nil {
			t.Error(err)
		}
	})
	for {
		changed := b.Changed()
		if b.Status().IsLeader() {
			return b
		}
		select {
		case <-changed:
		case <-t.Context().Done():
			t.Fatal(t.Context().Err())
		}
	}
}

func newSlowLog(voters ...uint64) *slowLog {
	return &slowLog{
		MemLog: NewMemLog(&raftpb.ConfState{Voters: voters}),
		hold:   make(chan struct{}, 64), release: make(chan struct{}),
	}
}

// Proposals that come while the leader syncs an earlier one wait, to share the next append.
func TestProposalsWaitForASync(t *testing.T) {
	ctx, cancel := context.WithTimeout(t.Context(), 30*time.Second)
	defer cancel()
	log := newSlowLog(1)
	b := startOn(t, log)
	defer close(log.release)
	log.held.Store(true)
	const more = 50
	errs := make(chan error, more+1)
	propose := func() {
		_, _, err := b.Propose(ctx, []byte("x"))
		errs <- err
	}
	go propose()
	<-log.hold
	for range more {
		go propose()
	}
	for i := range more {
		select {
		case p := <-b.proposals.Offered:
			p.Settle(nil)
		case <-ctx.Done():
			t.Fatalf("%d of %d proposals did not wait", more-i, more)
		}
	}
	log.held.Store(false)
	log.release <- struct{}{}
	for range more + 1 {
		must.OK(t, <-errs)
	}
}

// A batch of proposals reaches each member in one message.
func TestProposalsShareAMessage(t *testing.T) {
	sm := consensustest.Open(&consensustest.Disk{})
	var members []consensus.Member
	for i := range 3 {
		members = append(members, consensus.Member{
			ID: consensus.ID(i + 1), Name: fmt.Sprint(i), Address: fmt.Sprint(i), StoreID: fmt.Sprint(i),
			Role: consensus.Voter,
		})
	}
	if _, err := sm.Apply([]consensus.Entry{
		{Index: BootstrapIndex, Metadata: BootstrapMetadata("c", members)},
	}); err != nil {
		t.Fatal(err)
	}
	d, err := NewDriver(DriverConfig{
		ID: 1, Log: NewMemLog(&raftpb.ConfState{Voters: []uint64{1, 2, 3}}), StateMachine: sm, ClusterID: "c",
		ElectionTicks: 10, HeartbeatTicks: 1, MaxMessageBytes: 1 << 20, MaxInflightMessages: 8,
	})
	must.OK(t, err)
	// work does all that is due, and returns what is to be sent.
	work := func() (out []*raftpb.Message) {
		for w, ok := d.Ready(); ok; w, ok = d.Ready() {
			out = append(out, w.Messages...)
			if w.Append != nil {
				batch := []*raftpb.Message{w.Append}
				must.OK(t, d.Persist(batch, nil))
				out = append(out, d.Persisted(batch)...)
			}
			if w.Apply != nil {
				a, err := d.Apply([]*raftpb.Message{w.Apply})
				must.OK(t, err)
				d.Applied(a)
			}
		}
		return out
	}
	// answer grants every vote and acknowledges every append on behalf of the peers.
	answer := func(ms []*raftpb.Message) {
		for _, m := range ms {
			r := &raftpb.Message{From: m.To, To: m.From, Term: m.Term}
			switch m.GetType() {
			case raftpb.MsgPreVote:
				r.Type = raftpb.MsgPreVoteResp.Enum()
			case raftpb.MsgVote:
				r.Type = raftpb.MsgVoteResp.Enum()
			case raftpb.MsgApp:
				r.Type, r.Index = raftpb.MsgAppResp.Enum(), new(m.GetIndex()+uint64(len(m.GetEntries())))
			default:
				continue
			}
			must.OK(t, d.Step(r))
		}
	}
	must.OK(t, d.Campaign())
	for ms := work(); len(ms) > 0; ms = work() {
		answer(ms)
	}
	if !d.leads() {
		t.Fatal("it does not lead")
	}
	must.OK(t, d.Propose(Proposal{ProposalID{1, 1}, []byte("a")}, Proposal{ProposalID{1, 2}, []byte("b")},
		Proposal{ProposalID{1, 3}, []byte("c")}))
	entries := map[uint64][]int{}
	for _, m := range work() {
		entries[m.GetTo()] = append(entries[m.GetTo()], len(m.GetEntries()))
	}
	for _, to := range []uint64{2, 3} {
		if got := entries[to]; len(got) != 1 || got[0] != 3 {
			t.Errorf("member %d gets messages with %v entries, want one with 3", to, got)
		}
	}
}

// A commit index alone is not written before the next tick, or the next entries.
func TestCommitIndexWaitsForEntries(t *testing.T) {
	ctx, cancel := context.WithTimeout(t.Context(), 30*time.Second)
	defer cancel()
	log := newSlowLog(1)
	b := startOn(t, log)
	if _, _, err := b.Propose(ctx, []byte("first")); err != nil {
		t.Fatal(err)
	}
	before := log.without.Load()
	for i := range 20 {
		if _, _, err := b.Propose(ctx, fmt.Append(nil, i)); err != nil {
			t.Fatal(err)
		}
	}
	if n := log.without.Load() - before; n > 0 {
		t.Errorf("%d writes without entries for 20 proposals", n)
	}
	// The tick writes it.
	done := make(chan struct{})
	must.OK(t, b.post(ctx, func() { b.tick(); close(done) }))
	<-done
	want := b.Status().CommitIndex
	for log.HardState().GetCommit() != want {
		if err := b.post(ctx, func() {}); err != nil {
			t.Fatalf("the log says that %d was committed, want %d: %v", log.HardState().GetCommit(), want, err)
		}
	}
}
