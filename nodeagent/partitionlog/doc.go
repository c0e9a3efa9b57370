// Package partitionlog is the built-in store: one segmented, movable log per partition. Store implements
// store.PartitionStore, and Log serves produce and consume.
//
// The package does not decide who owns a partition, and uses no network. Except for expired segments, data is deleted
// only at the caller's request.
//
// # Invariants
//
//   - I2, I3: an append is acknowledged after its fsync. Recovery sets the high watermark (HWM) to the end of the last
//     complete frame. Records that were written but must stay invisible, after a failed sync or an expired lease, form
//     the hidden tail. The state file keeps the HWM below the hidden tail, across restarts and moves, until the next
//     append truncates the tail.
//   - Manifests and reads for copying expose only synced bytes. Exposed bytes never change under the same file
//     identity: cutting or repairing a segment changes its identity.
//   - Freezing takes the write lock. An append in progress is in the manifest; queued ones fail with FROZEN. So do all
//     other changes (log_change.go), except those to a consumer's progress.
//   - I5: Finalize verifies names, sizes, digests and the coverage of [log start, log end), and syncs everything.
//   - I9: a removal names the copy's identity and starts with a rename, so it is atomic. An audit compares the log with
//     a move's source copy before the removal, and repairs damage from the source copy.
//   - I10: during a move, an append is acknowledged only if the lease is still valid after the fsync.
//
// # Failures
//
// After a failed fsync the kernel keeps the pages readable, and later syncs succeed without writing them. Such bytes
// are never trusted: an append cuts them, a staged file is copied again, and recovery rewrites whatever follows the
// last known sync, at most 16 MiB plus one append (see internal/host/resync). A full disk or a failed sync fails the
// append, and reads continue. Recovery completes a rename that a power failure left half durable.
//
// Recovery cuts a torn append off the active segment. A bad frame is damage instead if it lies below the floor, the
// length that the state file records as synced, if it was evidently written in full, or if an intact frame follows it.
//
// A damaged log is read-only: intact records stay readable, while appends and moves fail with CORRUPT. Reads,
// Store.Verify and the background scrub all locate damage with the surveyor. Store.Repair rewrites the affected
// segments, and every record keeps its offset.
//
// Files are read through internal/host/blockread, so a bad block costs only the records that it touches, and is never
// taken for a torn append. Background reads skip the blocks that have failed. Verify, Repair and a salvage retry them.
//
// # Concurrency
//
// Store and Log are safe for concurrent use; a Staging is not. The lock order is: the partition's opMu, the log's
// write lock, its state saver, then its queue or view.
//
// # Source files
//
//	store*      the copies of all partitions: loading, placing and deleting them
//	log*        one open log: opening, appending, reading, freezing and following
//	groups*     the positions of consumer groups
//	retention*  the expiry of records and groups
//	segment*    the format of segments
//	state*      the format of the state file, and its updates
//	staging*    the copy that a move writes
//	audit*      the comparison of an old copy with the owner's log
//	damage*     finding damage
//	repair*     repairing segments, a state file, a missing copy or a rolled-back disk
//
// # Files
//
//	<dir>/partitions/<topic id>/<index>/                the active copy
//	<dir>/staging/<topic id>/<index>/<move id>/         staged copies
//	<dir>/quarantine/<topic id>/<index>/<identity>/     quarantined copies
//	<dir>/damaged/<topic id>/<index>/                   files replaced by a repair
//	<dir>/trash/                                        files being deleted
//
// A copy holds segments named by their base offset (segment_frame.go), a file named "state" (state.go) and, until its
// flip is confirmed, an empty file named "pending-flip-<move id>-<handoff>".
package partitionlog
