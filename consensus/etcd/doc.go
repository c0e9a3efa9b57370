// Package etcd implements consensus.Backend on an existing etcd cluster.
//
// Commands are stored as keys under a prefix. The leader appends them, and every controller applies them to its own
// state machine. Controllers do not vote: any controller started with the prefix joins, and AddLearner, Promote and
// Remove return consensus.ErrElsewhere.
//
// # Design
//
// One transaction writes a record and advances the head key, provided that the head is unchanged and the writer's
// election key still exists. A record is therefore written once despite retries, and never by a deposed leader.
//
// Each controller holds a leased election key, and the oldest key leads. Its creation revision is the term and the
// fencing token. concurrency.Election is not used because it exposes neither the send time of a renewal, which bounds
// the lease, nor a transfer to a chosen member.
//
// # Rules
//
//   - A transaction with an unknown outcome is retried until it is resolved. Nothing else is appended meanwhile.
//   - A leader measures its lease from before the renewal was sent, on a monotonic clock that counts suspends.
//     Barriers always query etcd.
//   - The log is truncated only behind a complete snapshot, and keeps a bounded tail for lagging controllers.
//   - After every reconnect and before every term, a controller verifies that the log extends what it has applied.
//
// # Failures
//
//   - etcd is unreachable or has no quorum: writes and barriers wait, and leadership ends with the lease.
//   - etcd's history was compacted: the current keys are read again.
//   - The lease expired or was revoked: the next candidate leads, and this controller rejoins the queue.
//   - The leader stops applying the log: it transfers leadership to a controller that does apply the log.
//   - etcd is out of space: appends are refused. Reads and truncation continue.
//   - The log was truncated past this controller's position: it restores the snapshot.
//   - Keys were deleted, or etcd was restored from a backup: the backend stops with ErrSetBack.
//
// # Concurrency
//
// Node and Backend are safe for concurrent use. Each goroutine is a method named run*, and Stop waits for all.
package etcd
