package etcdraft

import (
	"fmt"

	"go.etcd.io/raft/v3"
	"go.etcd.io/raft/v3/raftpb"
	"google.golang.org/protobuf/proto"
)

// LogStore keeps the raft log. Writes come from one goroutine at a time; reads may be concurrent with them.
// After an error of a write the store is broken and only Close is allowed.
type LogStore interface {
	// Term, Entries, FirstIndex and LastIndex are those of raft.Storage.
	Term(index uint64) (uint64, error)
	Entries(lo, hi, maxSize uint64) ([]*raftpb.Entry, error)
	FirstIndex() (uint64, error)
	LastIndex() (uint64, error)
	// HardState returns the last one saved.
	HardState() *raftpb.HardState
	// SnapshotMeta describes the compacted prefix before FirstIndex. Its index is zero if nothing was compacted.
	SnapshotMeta() *raftpb.SnapshotMetadata

	// Save appends entries, replacing those from the first one's index on, and sets the hard state unless it
	// is nil. Entries, term and vote are synced on return; a commit index alone need not be.
	Save(hs *raftpb.HardState, entries []*raftpb.Entry) error
	// BeginSnapshot records, synced, that the state machine is about to be replaced by a snapshot.
	BeginSnapshot(meta *raftpb.SnapshotMetadata) error
	// FinishSnapshot drops the log in favour of the snapshot that the state machine now holds.
	FinishSnapshot(meta *raftpb.SnapshotMetadata) error
	// Compact drops entries up to and including meta's index, which the state machine holds durably.
	Compact(meta *raftpb.SnapshotMetadata) error
	Close() error
}

// logRecord is one record of a log file, decoded. One field is set.
type logRecord struct {
	entry *raftpb.Entry
	state *raftpb.HardState
	snap  *raftpb.SnapshotMetadata
}

// rejoinRemedy is the advice for a lost log or state.
const rejoinRemedy = "restore what is missing, or remove this controller from the cluster, " +
	"empty its directories and start it with --join"

// logView is the result of replaying a sequence of records.
type logView struct {
	snap    *raftpb.SnapshotMetadata
	state   *raftpb.HardState
	entries []*raftpb.Entry
}

// replayRecords rebuilds the log for a state machine that is durable up to applied. It fails rather than lose an
// acknowledged entry.
func replayRecords(records []logRecord, applied uint64) (logView, error) {
	v := logView{state: &raftpb.HardState{}}
	lowest := ^uint64(0)
	for _, r := range records {
		if r.snap == nil {
			continue
		}
		lowest = min(lowest, r.snap.GetIndex())
		// A snapshot above applied was not completely installed, so the old log remains valid.
		if i := r.snap.GetIndex(); i <= applied && (v.snap == nil || i >= v.snap.GetIndex()) {
			v.snap = r.snap
		}
	}
	if v.snap == nil {
		return v, fmt.Errorf(
			"%w: the state machine has applied index %d, the log begins after %d: the state is older than the log "+
				"(restored from a backup?); %s", ErrStateMismatch, applied, lowest, rejoinRemedy)
	}
	base := v.snap.GetIndex()
	// diverged means that the entry at base is not the snapshot's last entry. dropped means that the snapshot has then
	// replaced the log, so v.entries belong to the diverged history.
	var diverged, dropped bool
	for _, r := range records {
		switch {
		case r.state != nil:
			v.state = r.state
		case r.snap != nil:
			dropped = dropped || diverged && r.snap.GetIndex() == base
		case r.entry != nil && r.entry.GetIndex() <= base:
			v.entries = nil // an entry replaces all later ones, even if it has been compacted since
			diverged = r.entry.GetIndex() == base && r.entry.GetTerm() != v.snap.GetTerm()
		case r.entry != nil:
			at := r.entry.GetIndex() - base - 1
			if at > uint64(len(v.entries)) {
				return v, fmt.Errorf(
					"%w: entries %d to %d are missing from the log, the state machine has applied index %d; %s",
					ErrStateMismatch, base+1+uint64(len(v.entries)), r.entry.GetIndex()-1, applied, rejoinRemedy)
			}
			v.entries = append(v.entries[:at], r.entry)
			dropped = dropped && at > 0
		}
	}
	if dropped {
		v.entries = nil
	}
	// Entries after a snapshot with a term before the snapshot's were dropped when it was installed.
	for i, e := range v.entries {
		if e.GetTerm() < v.snap.GetTerm() {
			v.entries = v.entries[:i]
			break
		}
	}
	last := base + uint64(len(v.entries))
	if commit := v.state.GetCommit(); commit > last {
		return v, fmt.Errorf("%w: the log ends at index %d, but %d was committed; %s",
			ErrStateMismatch, last, commit, rejoinRemedy)
	}
	if applied > last {
		return v, fmt.Errorf(
			"%w: the log ends at index %d, but the state machine has applied %d: synced entries are lost; %s",
			ErrStateMismatch, last, applied, rejoinRemedy)
	}
	// Applied entries were committed, even if the commit index was not synced. Likewise adopt the snapshot's term if
	// the crash came before it was saved; no response can have been sent in that term.
	st := proto.Clone(v.state).(*raftpb.HardState)
	if commit := max(applied, lastProvenChange(v.entries)); commit > st.GetCommit() {
		st.Commit = new(commit)
	}
	if t := v.snap.GetTerm(); t > st.GetTerm() {
		st.Term, st.Vote = new(t), new(uint64(0))
	}
	v.state = st
	return v, nil
}

// lastProvenChange returns the index of the second to last configuration change, or zero. That change was committed,
// because a leader proposes a change only after it has applied the previous one. A torn write can keep both entries
// without the commit index, and a member that campaigns two changes behind can win without a current quorum.
func lastProvenChange(entries []*raftpb.Entry) uint64 {
	var proven, last uint64
	for _, e := range entries {
		if e.GetType() == raftpb.EntryConfChange {
			proven, last = last, e.GetIndex()
		}
	}
	return proven
}

// memTable holds the entries since the last compaction in memory, and serves all reads of the log.
type memTable struct{ *raft.MemoryStorage }

func newMemTable(v logView) (memTable, error) {
	t := memTable{raft.NewMemoryStorage()}
	if v.snap.GetIndex() > 0 {
		if err := t.replace(v.snap); err != nil {
			return t, fmt.Errorf("load the log: %w", err)
		}
	}
	if err := t.save(v.state, v.entries); err != nil {
		return t, fmt.Errorf("load the log: %w", err)
	}
	return t, nil
}

// HardState returns the most recently saved hard state.
func (t memTable) HardState() *raftpb.HardState {
	t.Lock() // InitialState does not lock
	defer t.Unlock()
	hs, _, _ := t.InitialState() // It never fails.
	return hs
}

// SnapshotMeta describes the compacted prefix before FirstIndex.
func (t memTable) SnapshotMeta() *raftpb.SnapshotMetadata {
	s, _ := t.Snapshot() // It never fails.
	return s.GetMetadata()
}

func (t memTable) save(hs *raftpb.HardState, entries []*raftpb.Entry) error {
	if hs != nil {
		_ = t.SetHardState(hs) // It never fails.
	}
	return t.Append(entries)
}

func (t memTable) replace(meta *raftpb.SnapshotMetadata) error {
	return t.ApplySnapshot(&raftpb.Snapshot{Metadata: meta})
}

func (t memTable) compact(meta *raftpb.SnapshotMetadata) error {
	// Update the metadata first: raft must always find a snapshot that covers everything before FirstIndex.
	if _, err := t.CreateSnapshot(meta.GetIndex(), meta.GetConfState(), nil); err != nil {
		return err
	}
	return t.Compact(meta.GetIndex())
}

// raftStorage is a LogStore as raft reads it. conf is the configuration as of the applied index.
type raftStorage struct {
	LogStore
	conf *raftpb.ConfState
}

// InitialState implements raft.Storage.
func (s raftStorage) InitialState() (*raftpb.HardState, *raftpb.ConfState, error) {
	return s.HardState(), s.conf, nil
}

// Snapshot implements raft.Storage. It returns only metadata. The transport sends the state machine's current state,
// which is never older.
func (s raftStorage) Snapshot() (*raftpb.Snapshot, error) {
	meta := s.SnapshotMeta()
	if meta.GetIndex() == 0 {
		return nil, raft.ErrSnapshotTemporarilyUnavailable
	}
	return &raftpb.Snapshot{Metadata: meta}, nil
}
