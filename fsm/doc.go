// Package fsm is the replicated state machine. It applies committed commands to a Pebble database and serves reads,
// watches and snapshots.
//
// It does not order commands (see consensus), choose placements (see planner) or read a clock. Each command carries its
// proposer's time, on which no safety rule depends.
//
// # Rules
//
//   - Determinism: the same commands produce the same state, results and hash on every replica. Event texts are part of
//     that state, so rewording one requires a new [Level].
//   - Atomicity: the effects of a batch of entries, the consensus metadata and the applied index are written in one
//     Pebble batch. After a crash a prefix of the batches survives, and the log replays the rest.
//   - A refused command changes nothing and has the same result on all replicas. An undecodable or unknown command is
//     fatal: a replica never skips an entry.
//   - Each command that changes the state creates one revision, which contains all of its changes.
//   - Watch history, deduplicated requests and move history are trimmed while entries are applied, by revision or
//     count, so that all replicas trim identically.
//
// # Invariants
//
//   - I1: an assignment has one owner. It changes only in a flip, when a flip is reverted after a failed start, when a
//     lost copy is replaced, or when the nodes' claims are settled after a restore.
//   - I5, I6: a flip requires the live grant and the nonce from the frozen source's manifest.
//   - I8: CompleteMove and ForceCompleteMove are idempotent, so a caller resolves an unknown outcome by retrying.
//   - I10: a node is declared dead for one incarnation. ForceCompleteMove checks the incarnation and the completeness
//     of the copy when it is applied.
//
// # Concurrency
//
// One goroutine calls Apply and Restore. All other methods are safe for concurrent use, and see only whole batches.
package fsm
