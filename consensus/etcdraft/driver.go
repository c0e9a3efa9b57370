package etcdraft

import (
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"slices"
	"sync/atomic"

	"go.etcd.io/raft/v3"
	"go.etcd.io/raft/v3/raftpb"
	"go.uber.org/zap"
	"google.golang.org/protobuf/proto"

	"github.com/naradctl/naradctl-plane/consensus"
	"github.com/naradctl/naradctl-plane/consensus/internal/stall"
)

// SnapshotSource provides the data that accompanied a snapshot message.
type SnapshotSource interface {
	// Open returns the stream for meta. The driver closes it once it is restored.
	Open(meta *raftpb.SnapshotMetadata) (io.ReadCloser, error)
}

// DriverConfig configures a Driver. All fields except Logger are required.
type DriverConfig struct {
	ID           consensus.ID
	Log          LogStore
	StateMachine consensus.StateMachine
	// ClusterID names the cluster of a state machine that has no metadata yet.
	ClusterID      string
	Incoming       SnapshotSource
	ElectionTicks  int
	HeartbeatTicks int
	// MaxMessageBytes bounds the entries in one message, MaxInflightMessages unacknowledged messages per follower.
	MaxMessageBytes     uint64
	MaxInflightMessages int
	Logger              *zap.Logger
}

// ProposalID matches a log entry with its proposal.
type ProposalID struct{ Nonce, Seq uint64 }

const proposalHeader = 16

// Work is a batch of raft's output. Messages may be sent immediately. Pass Append to Driver.Persist and Apply to
// Driver.Apply, each in the order that Ready returned them.
type Work struct {
	Messages []*raftpb.Message
	Append   *raftpb.Message
	Apply    *raftpb.Message
	Reads    []raft.ReadState
	Soft     *raft.SoftState
}

// AppliedEntry is one entry after it was applied.
type AppliedEntry struct {
	ID     ProposalID
	Index  uint64
	Term   uint64
	Result any
	// Err is why a configuration change was skipped.
	Err error
}

// Applied is the outcome of Apply, to be handed to Driver.Applied.
type Applied struct {
	// Index and Term are the last entry's.
	Index, Term uint64
	Entries     []AppliedEntry
	changes     []appliedChange
	responses   []*raftpb.Message
	// messages is the number of messages that Apply has received.
	messages int
}

// appliedChange is a configuration change that the state machine has applied, and its log index.
type appliedChange struct {
	index  uint64
	change *raftpb.ConfChange
}

// Driver is the step core: raft over a log and a state machine, without goroutine, clock or network.
type Driver struct {
	id       consensus.ID
	rn       *raft.RawNode
	log      LogStore
	sm       consensus.StateMachine
	incoming SnapshotSource
	members  atomic.Pointer[membership]
	// termApplied is the term of the last applied entry that this process saw.
	termApplied uint64
	// lastIndex and lastTerm describe the log's last entry, which may not be written yet.
	lastIndex, lastTerm uint64
	// raftApplied is the applied index as known to raft. The log must not be compacted beyond this index.
	raftApplied atomic.Uint64
	// snapshotIndex is the index of the last snapshot that raft has accepted, which may not be installed yet.
	snapshotIndex atomic.Uint64
	// taken holds the work that Step has taken from raft, until Ready returns it. The pointer keeps Driver comparable.
	taken *[]Work
	// quiet counts the ticks since the last message from a peer. election is the election timeout in ticks.
	quiet, election int
	stalls          *stalls
}

// NewDriver returns a Driver that resumes from the given log and state machine.
func NewDriver(cfg DriverConfig) (*Driver, error) {
	d := &Driver{id: cfg.ID, log: cfg.Log, sm: cfg.StateMachine, incoming: cfg.Incoming, election: cfg.ElectionTicks}
	d.taken = new([]Work)
	d.stalls = &stalls{own: stall.NewDetector(cfg.ElectionTicks), followers: map[uint64]*followerStorage{}}
	members := emptyMembership(cfg.ClusterID)
	if raw := cfg.StateMachine.Metadata(); raw != nil {
		var err error
		if members, err = decodeMembership(raw); err != nil {
			return nil, err
		}
	}
	d.members.Store(members)
	logger := cfg.Logger
	if logger == nil {
		logger = zap.NewNop()
	}
	last, err := cfg.Log.LastIndex()
	if err != nil {
		return nil, fmt.Errorf("read the log: %w", err)
	}
	d.lastIndex = last
	if d.lastTerm, err = cfg.Log.Term(last); err != nil {
		return nil, fmt.Errorf("read the log: %w", err)
	}
	d.raftApplied.Store(cfg.StateMachine.AppliedIndex())
	d.rn, err = raft.NewRawNode(&raft.Config{
		ID:                        uint64(cfg.ID),
		ElectionTick:              cfg.ElectionTicks,
		HeartbeatTick:             cfg.HeartbeatTicks,
		Storage:                   raftStorage{LogStore: cfg.Log, conf: members.conf()},
		Applied:                   cfg.StateMachine.AppliedIndex(),
		AsyncStorageWrites:        true,
		MaxSizePerMsg:             cfg.MaxMessageBytes,
		MaxCommittedSizePerReady:  8 * cfg.MaxMessageBytes,
		MaxUncommittedEntriesSize: 256 << 20,
		MaxInflightMsgs:           cfg.MaxInflightMessages,
		CheckQuorum:               true,
		PreVote:                   true,
		ReadOnlyOption:            raft.ReadOnlySafe,
		Logger:                    raftLogger{logger.Named("raft").WithOptions(zap.AddCallerSkip(1)).Sugar()},
		DisableProposalForwarding: true,
		StepDownOnRemoval:         true,
	})
	if err != nil {
		return nil, fmt.Errorf("start raft: %w", err)
	}
	return d, nil
}

// quietElections is the number of election timeouts of silence after which a member asks its peers whether it was
// removed.
const quietElections = 3

// Tick advances raft's clock. After a long silence it returns true once per election timeout, and the caller should
// then ask the peers whether this member was removed. It might otherwise never find out, because peers send nothing to
// a removed member and a learner never campaigns.
func (d *Driver) Tick() (ask bool) {
	d.rn.Tick()
	d.tickStalls()
	if d.quiet++; d.leads() {
		d.quiet = 0
	}
	return d.quiet >= quietElections*d.election && d.quiet%d.election == 0
}

// Campaign starts an election now.
func (d *Driver) Campaign() error { return d.rn.Campaign() }

// Step takes a message from a peer.
func (d *Driver) Step(m *raftpb.Message) error {
	d.quiet = 0
	if !d.admitInbound(m) {
		return nil
	}
	if m.GetType() == raftpb.MsgReadIndex && d.leads() && !d.OwnTermApplied() {
		// A sole voter would answer with a commit index that may be stale. Drop the request; the sender retries.
		return nil
	}
	if err := d.rn.Step(m); err != nil && !errors.Is(err, raft.ErrStepPeerNotFound) &&
		!errors.Is(err, raft.ErrProposalDropped) {
		return err
	}
	if m.GetType() == raftpb.MsgSnap && d.rn.HasReady() {
		// Only raft's output shows whether the snapshot was accepted, and Applied may be called before the next Ready.
		*d.taken = append(*d.taken, d.takeWork())
	}
	return nil
}

// Proposal is a command and its ID.
type Proposal struct {
	ID      ProposalID
	Command []byte
}

// Propose appends commands at the leader, in order and in one message to each member. An error means that none of them
// will ever be applied.
func (d *Driver) Propose(ps ...Proposal) error {
	if err := d.canPropose(); err != nil {
		return err
	}
	entries := make([]*raftpb.Entry, len(ps))
	for i, p := range ps {
		data := make([]byte, proposalHeader, proposalHeader+len(p.Command))
		binary.BigEndian.PutUint64(data, p.ID.Nonce)
		binary.BigEndian.PutUint64(data[8:], p.ID.Seq)
		entries[i] = &raftpb.Entry{Data: append(data, p.Command...)}
	}
	m := &raftpb.Message{Type: raftpb.MsgProp.Enum(), From: new(uint64(d.id)), Entries: entries}
	if err := d.rn.Step(m); err != nil {
		return fmt.Errorf("%w: %w", consensus.ErrBusy, err)
	}
	return nil
}

func (d *Driver) canPropose() error {
	st := d.rn.BasicStatus()
	if st.RaftState != raft.StateLeader {
		return consensus.ErrNotLeader
	}
	if st.LeadTransferee != 0 {
		return fmt.Errorf("%w: leadership is being handed over", consensus.ErrBusy)
	}
	return nil
}

// errPending means that an earlier configuration change has not been applied yet. The caller should retry.
var errPending = errors.New("another configuration change is pending")

// ProposeChange appends a configuration change at the leader.
func (d *Driver) ProposeChange(id ProposalID, cc *raftpb.ConfChange) error {
	if err := d.canPropose(); err != nil {
		return err
	}
	if !d.OwnTermApplied() {
		return errPending
	}
	cc.Id = new(id.Seq)
	typ, data, err := raftpb.MarshalConfChange(cc)
	if err != nil {
		return fmt.Errorf("encode the configuration change: %w", err)
	}
	m := &raftpb.Message{
		Type: raftpb.MsgProp.Enum(), From: new(uint64(d.id)), Entries: []*raftpb.Entry{{Type: typ.Enum(), Data: data}},
	}
	if err := d.rn.Step(m); err != nil {
		return fmt.Errorf("%w: %w", consensus.ErrBusy, err)
	}
	// Raft replaces a change that it cannot accept yet with an empty entry.
	if m.GetEntries()[0].GetType() != raftpb.EntryConfChange {
		return errPending
	}
	return nil
}

func (d *Driver) leads() bool { return d.rn.BasicStatus().RaftState == raft.StateLeader }

// Status returns raft's status.
func (d *Driver) Status() raft.BasicStatus { return d.rn.BasicStatus() }

// OwnTermApplied reports whether an entry of the present term was applied: only then does a new leader
// know all that was committed before it.
func (d *Driver) OwnTermApplied() bool { return d.termApplied == d.rn.BasicStatus().GetTerm() }

// Ready returns the next work, or false when there is none.
func (d *Driver) Ready() (Work, bool) {
	if taken := *d.taken; len(taken) > 0 {
		w := taken[0]
		*d.taken = slices.Delete(taken, 0, 1)
		return w, true
	}
	if !d.rn.HasReady() {
		return Work{}, false
	}
	return d.takeWork(), true
}

// takeWork takes raft's pending output and sorts it by destination.
func (d *Driver) takeWork() Work {
	rd := d.rn.Ready()
	w := Work{Reads: rd.ReadStates, Soft: rd.SoftState}
	if i := rd.Snapshot.GetMetadata().GetIndex(); i > 0 {
		d.snapshotIndex.Store(i)
		d.lastIndex, d.lastTerm = i, rd.Snapshot.GetMetadata().GetTerm()
	}
	if n := len(rd.Entries); n > 0 {
		d.lastIndex, d.lastTerm = rd.Entries[n-1].GetIndex(), rd.Entries[n-1].GetTerm()
	}
	var voteRequests []*raftpb.Message
	for _, m := range rd.Messages {
		switch {
		case m.GetTo() == raft.LocalAppendThread:
			w.Append = m
			d.stalls.appends.Add()
		case m.GetTo() == raft.LocalApplyThread:
			w.Apply = m
			d.stalls.applies.Add()
		case m.GetType() == raftpb.MsgVote:
			voteRequests = append(voteRequests, m)
		case d.admitOutbound(m):
			w.Messages = append(w.Messages, m)
		}
	}
	if len(voteRequests) > 0 {
		// Raft delays only a candidate's own vote until the new term is synced, but the other votes can elect it.
		// After a crash it could then win that term again, and write different entries with the same index and term.
		w.Append.Responses = append(w.Append.Responses, voteRequests...)
	}
	return w
}

// Persist writes the messages' entries and hard state in order, normally with one sync. restore installs a snapshot on
// the apply goroutine; if it is nil, Persist calls Restore directly. After an error the log or the state is unusable.
func (d *Driver) Persist(ms []*raftpb.Message, restore func(*raftpb.SnapshotMetadata) error) error {
	if restore == nil {
		restore = d.Restore
	}
	var hs *raftpb.HardState
	var entries []*raftpb.Entry
	flush := func() error {
		defer func() { hs, entries = nil, nil }()
		if hs == nil && len(entries) == 0 {
			return nil
		}
		return d.log.Save(hs, entries)
	}
	// Backend retries a batch after a full disk. A snapshot can be installed only once, and all before it is written.
	for i, m := range slices.Backward(ms) {
		if index := m.GetSnapshot().GetMetadata().GetIndex(); index > 0 && d.installed(index) {
			ms = ms[i:]
			break
		}
	}
	for _, m := range ms {
		if meta := m.GetSnapshot().GetMetadata(); meta.GetIndex() > 0 && !d.installed(meta.GetIndex()) {
			if err := flush(); err != nil {
				return err
			}
			if err := d.install(meta, restore); err != nil {
				return err
			}
		}
		if es := m.GetEntries(); len(es) > 0 {
			// Entries that overwrite earlier ones need a separate write.
			if n := len(entries); n > 0 && entries[n-1].GetIndex()+1 != es[0].GetIndex() {
				if err := flush(); err != nil {
					return err
				}
			}
			entries = append(entries, es...)
		}
		if st := (&raftpb.HardState{Term: m.Term, Vote: m.Vote, Commit: m.Commit}); !raft.IsEmptyHardState(st) {
			hs = st
		}
	}
	return flush()
}

// installed reports whether the accepted snapshot at index has replaced the log.
func (d *Driver) installed(index uint64) bool { return index <= d.log.SnapshotMeta().GetIndex() }

func (d *Driver) install(meta *raftpb.SnapshotMetadata, restore func(*raftpb.SnapshotMetadata) error) error {
	// Persist the intent first. After a crash that follows the restore, it explains why the state is ahead of the log.
	if err := d.log.BeginSnapshot(meta); err != nil {
		return err
	}
	if err := restore(meta); err != nil {
		return err
	}
	return d.log.FinishSnapshot(meta)
}

// Restore replaces the state machine's state with an incoming snapshot. Call Restore on the same goroutine as Apply.
func (d *Driver) Restore(meta *raftpb.SnapshotMetadata) (err error) {
	r, err := d.incoming.Open(meta)
	if err != nil {
		return fmt.Errorf("open the snapshot at index %d: %w", meta.GetIndex(), err)
	}
	defer func() { err = errors.Join(err, r.Close()) }()
	if err := d.sm.Restore(r); err != nil {
		return fmt.Errorf("restore the snapshot at index %d: %w", meta.GetIndex(), err)
	}
	if got := d.sm.AppliedIndex(); got != meta.GetIndex() {
		return fmt.Errorf("restore the snapshot at index %d: the state machine is at index %d", meta.GetIndex(), got)
	}
	ms, err := decodeMembership(d.sm.Metadata())
	if err != nil {
		return err
	}
	if err := ms.conf().Equivalent(meta.GetConfState()); err != nil {
		return fmt.Errorf("restore the snapshot at index %d: its configuration differs from its message's: %w",
			meta.GetIndex(), err)
	}
	d.members.Store(ms)
	return nil
}

// Persisted tells raft that ms were written, and returns the messages to peers that waited for it.
func (d *Driver) Persisted(ms []*raftpb.Message) []*raftpb.Message {
	d.stalls.appends.Done(len(ms))
	var out []*raftpb.Message
	for _, m := range ms {
		for _, r := range m.GetResponses() {
			if r.GetTo() == uint64(d.id) {
				_ = d.rn.Step(r) // A stale response is ignored by design.
			} else {
				out = append(out, r)
			}
		}
	}
	return out
}

// Apply hands committed entries to the state machine, as one batch.
func (d *Driver) Apply(ms []*raftpb.Message) (Applied, error) {
	a := Applied{messages: len(ms)}
	var batch []consensus.Entry
	members := d.members.Load()
	for _, m := range ms {
		a.responses = append(a.responses, m.GetResponses()...)
		for _, e := range m.GetEntries() {
			out := AppliedEntry{Index: e.GetIndex(), Term: e.GetTerm()}
			in := consensus.Entry{Index: e.GetIndex()}
			switch {
			case e.GetType() == raftpb.EntryConfChange:
				cc := &raftpb.ConfChange{}
				if err := proto.Unmarshal(e.GetData(), cc); err != nil {
					return a, fmt.Errorf("decode the configuration change at index %d: %w", e.GetIndex(), err)
				}
				out.ID.Seq = cc.GetId()
				if next, err := members.apply(cc); err != nil {
					out.Err = err
				} else {
					members = next
					in.Metadata = next.encode()
					a.changes = append(a.changes, appliedChange{e.GetIndex(), cc})
				}
			case e.GetType() != raftpb.EntryNormal:
				return a, fmt.Errorf("entry at index %d is of unknown kind %v", e.GetIndex(), e.GetType())
			case len(e.GetData()) == 0: // A new leader's first entry.
			case len(e.GetData()) < proposalHeader:
				return a, fmt.Errorf("entry at index %d has no header", e.GetIndex())
			default:
				b := e.GetData()
				out.ID = ProposalID{binary.BigEndian.Uint64(b), binary.BigEndian.Uint64(b[8:])}
				in.Command = b[proposalHeader:]
			}
			batch, a.Entries = append(batch, in), append(a.Entries, out)
		}
	}
	if len(batch) == 0 {
		return a, nil
	}
	results, err := d.sm.Apply(batch)
	if err != nil {
		return a, fmt.Errorf("apply entries %d to %d: %w", batch[0].Index, batch[len(batch)-1].Index, err)
	}
	if len(results) != len(batch) {
		return a, fmt.Errorf("apply entries %d to %d: %d results for %d entries",
			batch[0].Index, batch[len(batch)-1].Index, len(results), len(batch))
	}
	for i := range results {
		a.Entries[i].Result = results[i]
	}
	last := a.Entries[len(a.Entries)-1]
	a.Index, a.Term = last.Index, last.Term
	d.members.Store(members)
	if len(a.changes) > 0 {
		// The commit index is not synced, so a crash could otherwise bring back a configuration whose quorum needs a
		// removed member.
		if err := d.sm.Flush(); err != nil {
			return a, fmt.Errorf("flush the configuration at index %d: %w", a.Index, err)
		}
	}
	return a, nil
}

// Applied tells raft the outcome of Apply.
func (d *Driver) Applied(a Applied) {
	d.stalls.applies.Done(a.messages)
	if a.Term > d.termApplied {
		d.termApplied = a.Term
	}
	for _, c := range a.changes {
		// Raft adopts a snapshot's configuration as soon as it accepts the snapshot. An older change that was still
		// queued would demote a voter or bring back a removed member.
		if c.index > d.snapshotIndex.Load() {
			d.rn.ApplyConfChange(c.change)
		}
	}
	for _, r := range a.responses {
		_ = d.rn.Step(r)
	}
	if a.Index > 0 {
		d.raftApplied.Store(a.Index)
	}
}

// raftLogger adapts zap to raft. It demotes raft's Info messages to Debug, because Backend logs the important
// transitions.
type raftLogger struct{ *zap.SugaredLogger }

func (l raftLogger) Info(v ...any)                    { l.Debug(v...) }
func (l raftLogger) Infof(format string, v ...any)    { l.Debugf(format, v...) }
func (l raftLogger) Warning(v ...any)                 { l.Warn(v...) }
func (l raftLogger) Warningf(format string, v ...any) { l.Warnf(format, v...) }
