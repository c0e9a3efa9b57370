// Package etcdraft is the default consensus.Backend: etcd's raft.RawNode with a write-ahead log and an HTTP transport.
//
// The package does not interpret commands or store snapshots. The state machine is durable on its own, and snapshots
// are streamed from the state machine on demand.
//
// # Design
//
// Driver is the core (Tick, Step, Ready, Persist, Apply) and has no goroutine, clock or socket. Backend wraps it in
// three goroutines: the loop owns the Raft state, the log worker appends and syncs, and the apply worker drives the
// state machine. Proposals share fsyncs, and syncing one batch overlaps with applying the previous one.
//
// # Rules
//
//   - No message that depends on a log write is sent before that write is synced. This includes a request for votes.
//   - The state machine stores the membership atomically with the applied index (Entry.Metadata). The log's copy is
//     never used. A change is flushed before Raft uses it, and is not passed to Raft once Raft has accepted a later
//     snapshot. Raft's configuration therefore never goes back, unless a crash loses an unacknowledged snapshot.
//   - The log is compacted only up to the state machine's durable index.
//   - A read barrier is confirmed by a quorum after the call began, under a leader that has applied an entry of its
//     own term.
//   - A removed member id is never reused, and its messages are dropped.
//
// # Failures
//
//   - Torn write: the unsynced tail is truncated, and a copy is saved.
//   - Corruption before the last synced batch, a missing file, or a log shorter than the commit index or the state
//     machine: startup fails with a DamageError that names the file and offset.
//   - Crash during snapshot installation: the log records the intent, and the applied index shows whether it finished.
//   - Wiped or foreign disk: the store ids differ, and startup fails with ErrForeignStore.
//   - Hung log or state machine: a leader transfers leadership to a healthy voter, and a follower campaigns only if no
//     other member is elected.
//   - Two processes in one directory: ErrInUse.
//   - Two processes on copies of one directory: the peers keep the process that they follow while it answers. The other
//     process marks its directory, and exchanges no Raft messages from then on.
//   - Changed address: the member announces the new address on every outgoing stream.
//   - Packet loss: if a peer acknowledges nothing within an election timeout, the connection and its queue are dropped
//     and Raft retransmits.
//   - Removal: a removed member keeps voting until a quorum of the others confirms the removal, then stops with
//     consensus.ErrRemoved. A member that missed the removal is told by the first reachable peer.
//
// # Concurrency
//
// Backend and Node are safe for concurrent use. Driver is not, except that one Persist and one Apply may run
// concurrently with the other methods.
package etcdraft
