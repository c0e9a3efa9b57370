// Package transfer executes moves. It is the I/O shell around two pure state machines: transfer/move for the
// destination and transfer/handoff for the source. It does not decide placement or know file formats, and never acts
// on its local view of ownership alone. docs/internals/move-protocol.md describes the protocol.
//
// A [Mover] runs a node's inbound moves and a [Source] its outbound ones. A [Reclaimer] deletes or salvages the copies
// that Source.Ended lists. At startup, call Source.Fence before serving anything. After the node has registered, call
// Source.Registered and Mover.Resume.
//
// # Phases
//
// Mover.Observe starts a run when the watch shows this node as a target. The source starts an outbound once its Marker
// is durable.
//
//	destination: run                     messages                       source: outbound
//	beginning                            Begin: offer, then manifest    marked
//	measuring, copying                   Manifest, bulk reads           marked, serving clients
//	preparing                            final manifest and nonce       granting, freezing, frozen
//	copying_tail, verifying, installing  KeepFrozen, bulk reads         frozen; on expiry revoking, thawing
//	flipping                             (decided by the controllers)
//	confirming, opening, reporting       NotifyOpened, or the watch     redirecting, flipped
//
// A warm move has the same phases. The manifest is a replication position, a tunnel replaces the bulk reads, and a
// standby replaces the staging directory. See store.Replicating. A copier implements the steps that differ between
// kinds of move.
//
// Once the destination has opened the partition, the Reclaimer audits the move: it compares the source's copy with
// what arrived, through the AuditService.
//
// # Files
//
// A file's prefix names its actor: dest for the Mover, source for the Source and reclaim for the Reclaimer. A move
// passes through dest_begin, dest_precopy, dest_freeze, dest_flip and dest_open, in that order. Start at run.work in
// dest_run, which maps phases to functions. The copy files hold the copiers, and the fetch files the requests for
// bytes.
//
// # Invariants
//
//   - I5, I8: an installed copy is rolled back only after a final answer.
//   - I6: only a committed revocation, cancellation or flip ends a freeze.
//   - I7: the journal and markers are fsynced before the work that they announce.
//   - I9: staged, stale and quarantined copies are deleted only after a linearizable read, and an audited
//     move's source copy only after the audit has passed.
//
// # Failures
//
// Every phase is idempotent, and a crash repeats at most the last one. Damaged bytes are fetched again. An unreachable
// source is retried with backoff while the move is current. A request with an unknown outcome is repeated unchanged.
//
// # Concurrency
//
// One goroutine owns the state of each move and each marker, and Close waits for all of them. Goroutines and time come
// from a [Runtime], so the simulation can schedule them deterministically.
package transfer
