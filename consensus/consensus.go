// Package consensus defines the ordered, durable command log that controllers share: proposals, read barriers,
// leadership and membership. Commands and results are opaque to this package.
//
// consensus/etcdraft (the default) replicates the log with Raft, and consensus/etcd stores it in an existing etcd
// cluster. Both pass the suite in consensus/consensustest.
//
// Every Backend guarantees:
//
//   - Order: all members apply the same commands in the same order, exactly once.
//   - Durability: an acknowledged proposal survives the loss of any minority of disks.
//   - Unknown outcome: a proposal that failed with ErrOutcomeUnknown may be applied now, later or never. Any other
//     error means that it will never be applied.
//   - Barrier: when it returns nil, the local state machine has applied everything committed before the call.
//   - A state machine error or a corrupt log stops the backend (Done, Err). It never skips an entry.
package consensus

import (
	"context"
	"errors"
	"io"
)

// ID identifies a member. It is never zero and never reused.
type ID uint64

// Role specifies whether a member votes.
type Role uint8

// The values of Role.
const (
	Voter Role = iota + 1
	Learner
)

// String returns "voter" or "learner".
func (r Role) String() string {
	if r == Learner {
		return "learner"
	}
	return "voter"
}

// Member is one member of the configuration.
type Member struct {
	ID      ID
	Name    string
	Address string // host:port
	StoreID string
	Role    Role
}

// MemberStatus is a member with its replication state. Lag is meaningful only on the leader.
type MemberStatus struct {
	Member
	// Lag is how many entries of the leader's log the member has not acknowledged.
	Lag uint64
	// Active, on the leader, means that the member has responded within an election timeout and is making progress on
	// the log. On other members it is set only while there is no leader, and means that the member was heard from
	// recently.
	Active bool
	// Outdated means that the member stopped because its data directory was rolled back. It must be removed and join
	// again.
	Outdated bool
	// Stalled means that the member runs, but has stopped writing or applying the log.
	Stalled bool
}

// Status is a snapshot of a backend's state.
type Status struct {
	Self ID
	// Leader is zero when none is known.
	Leader       ID
	Term         uint64
	CommitIndex  uint64
	AppliedIndex uint64
	// Members are ordered by ID.
	Members []MemberStatus
	// Keeper names the external system that stores the log, such as "etcd". The keeper provides the quorum, so members
	// do not vote and a single member suffices. Keeper is empty if the members replicate the log themselves.
	Keeper string
	// Trouble describes the keeper's current problems, one sentence each.
	Trouble []string
	// Stalled means that this member has stopped writing or applying the log, so its state may be outdated.
	Stalled bool
	// Clones lists the running processes that may not vote, because they were started on a copy of a running member's
	// data directory.
	Clones []Clone
}

// Clone is a process that has the identity of a member, and is excluded from the cluster.
type Clone struct {
	// Name is the member's name, and Address is the host:port that the clone advertises.
	Name, Address string
	// Source is the IP address from which the clone connects, or empty if that is unknown.
	Source string
	// Self means that the clone is the process that reports this status.
	Self bool
}

// IsLeader reports whether this member believes that it leads.
func (s Status) IsLeader() bool { return s.Leader != 0 && s.Leader == s.Self }

// Errors returned by a Backend. Any other error is a wrapped I/O error and, unless documented otherwise, leaves the
// outcome unknown.
var (
	// ErrNotLeader: this member does not lead; the proposal will never be applied.
	ErrNotLeader = errors.New("consensus: not the leader")
	// ErrOutcomeUnknown: the proposal may be applied now, later or never.
	ErrOutcomeUnknown = errors.New("consensus: outcome unknown")
	// ErrStopped: the backend has stopped; proposals already made have unknown outcomes.
	ErrStopped = errors.New("consensus: stopped")
	// ErrBusy: too many proposals are pending; this one will never be applied.
	ErrBusy = errors.New("consensus: too many proposals in flight")
	// ErrRemoved: this member was removed from the configuration.
	ErrRemoved = errors.New("consensus: this member was removed")
	// ErrRefused: the log store rejected the write; the proposal will never be applied.
	ErrRefused = errors.New("consensus: refused")
	// ErrElsewhere: the members do not vote, so there is no membership to change; see Status.Keeper.
	ErrElsewhere = errors.New("consensus: membership is managed by the external log store")
	// ErrNotReady: a learner is too far behind to be promoted, or no transferee is up to date.
	ErrNotReady = errors.New("consensus: member is not caught up")
)

// Entry is one committed entry for the state machine. At most one of Command and Metadata is set;
// when neither is, only the index advances.
type Entry struct {
	Index   uint64
	Command []byte
	// Metadata replaces the backend's own record. The state machine must store the record, also in snapshots, for
	// StateMachine.Metadata to return.
	Metadata []byte
}

// StateMachine applies the entries that a backend has committed. The backend calls Apply and Restore from one
// goroutine; the other methods may be called concurrently with Apply and Restore.
type StateMachine interface {
	// Apply applies entries in order. Effects, metadata and the applied index are one atomic write.
	// results has one element per entry; those without a command are nil. An error stops the backend.
	Apply(entries []Entry) (results []any, err error)
	// AppliedIndex is the index of the last applied entry; zero before the first.
	AppliedIndex() uint64
	// DurableIndex is the index up to which applied entries survive a crash. The log is compacted
	// only up to it.
	DurableIndex() uint64
	// Flush makes everything applied durable.
	Flush() error
	// Metadata returns the latest metadata that was applied or restored, or nil if there is none.
	Metadata() []byte
	// Snapshot pins the present state. The caller closes it.
	Snapshot() (Snapshot, error)
	// Restore durably replaces the whole state with a stream written by Snapshot.WriteTo. If it fails, either the old
	// state is intact or the machine refuses to open until a Restore succeeds.
	Restore(r io.Reader) error
}

// Snapshot is a pinned state. It is streamed, never loaded into memory as a whole.
type Snapshot interface {
	Index() uint64
	Metadata() []byte
	io.WriterTo
	io.Closer
}

type termKey struct{}

// InTerm restricts the proposals made with the returned context to a term that LeaderBarrier has returned. In any other
// term they fail with ErrNotLeader, even if this member leads again. Use it for a decision that depends on what the
// leader has observed during its term.
func InTerm(ctx context.Context, term uint64) context.Context {
	return context.WithValue(ctx, termKey{}, term)
}

// AllowsTerm reports whether a proposal made with ctx may be appended in a term. Backends call it; see InTerm.
func AllowsTerm(ctx context.Context, term uint64) bool {
	required, restricted := ctx.Value(termKey{}).(uint64)
	return !restricted || required == term
}

// Backend orders commands. All methods are safe for concurrent use.
type Backend interface {
	// Propose appends command to the log, waits until this member has applied the entry, and returns the result of
	// StateMachine.Apply and the entry's index. See also InTerm.
	Propose(ctx context.Context, command []byte) (result any, index uint64, err error)
	// Barrier waits until the local state machine has applied everything committed before the call. It works on every
	// member, and concurrent calls share work.
	Barrier(ctx context.Context) error
	// LeaderBarrier is like Barrier, but also confirms that this member led at some point after the call began and has
	// applied an entry of its term. It returns that term, or ErrNotLeader.
	LeaderBarrier(ctx context.Context) (term uint64, err error)
	// Status returns a snapshot, without I/O.
	Status() Status
	// Changed returns a channel that is closed at the next change of leader, term or membership.
	Changed() <-chan struct{}
	// AddLearner admits a member that receives the log and does not vote. Adding a present member
	// again with the same fields succeeds.
	AddLearner(ctx context.Context, m Member) error
	// Promote makes a caught-up learner a voter; ErrNotReady when it is behind. Promoting a voter succeeds.
	Promote(ctx context.Context, id ID) error
	// Remove permanently removes a member. Removing an absent one succeeds.
	Remove(ctx context.Context, id ID) error
	// TransferLeadership hands leadership to a voter; zero picks the most up-to-date other one. It
	// returns when another member leads, or with an error.
	TransferLeadership(ctx context.Context, to ID) error
	// Done is closed when the backend has stopped, because of Stop or a fatal error.
	Done() <-chan struct{}
	// Err returns the fatal error that stopped the backend. It is nil while running and after a clean Stop.
	Err() error
	// Stop ends all work, syncs and closes the log, and returns when everything has ended.
	Stop() error
}
