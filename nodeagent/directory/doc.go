// Package directory stores partitions that are directories served by a driver, such as Redis or PostgreSQL. Store
// implements store.PartitionStore, so these partitions move by the same protocol as the built-in log.
//
// The package copies, verifies, quarantines and deletes files. It does not interpret their contents, and leaves
// starting and stopping services to the driver. Look detects that a service has exited, mayStart decides every start,
// and serve performs the start. A service's states and transitions are in lifecycle_state.go.
//
// # Parts
//
// Store's exported methods are the entry points, and each is in a file of the part that does its work. A part embeds
// base, holds the parts that it calls (see newStore), and never holds the Store. Its files share a prefix, and its
// state of a partition is one struct in partitionState.
//
//	Part             Files        Job
//	unitGate         unitgate     lets systemd start a kept unit, or prevents that
//	hostReport       host*        describes a service's addresses, clients and units
//	integrity        integrity*   decides whether the files are still those that a move read (mayRelyOn)
//	relocationWatch  relocation   finds a database that runs in another directory
//	takeoverCheck    takeover     tells a move's copy at a chosen path from an operator's files
//	auditor          audit*       compares what has arrived with the old copy
//	fileSource       filesource*  is the source of a file move
//	warmSource       warmsource*  is the source of a warm move
//	lifecycle        lifecycle*   starts (mayStart), freezes and closes services
//
// Store itself does the work that depends on which copy may use a path, which involves all stores of the node:
//
//	store*      creates, loads, watches, quarantines and deletes copies
//	paths*      reserves, adopts and restores paths outside the store
//	preflight*  checks a move or an adoption beforehand
//	staging*    is the destination of a file move
//	standby*    is the destination of a warm move
//
// The other files serve all parts. Only record_update.go changes the record of an active copy.
//
// # Rules
//
//   - I6, I7: a freeze is recorded durably before the driver is called, survives restarts, and ends only with Thaw. An
//     agent restart does not disturb a service that was not frozen, because no flip is possible without a freeze.
//   - A copy that is frozen, closed or awaiting its flip is fenced, so that neither a reboot nor an operator can start
//     the service on it.
//   - A freeze is complete when no process has a file open or mapped for writing. This is checked again after fencing.
//   - A mutable file counts as unchanged only if the timestamps are unchanged, and the file was hashed after an fsync
//     at least one second after the last change. The margin is needed because timestamps are coarse, and lag for mapped
//     files. All other files are re-read, as is every file on a file system without reliable timestamps.
//   - I1: a copy that failed to start after its flip is stranded. It stays stopped until the controllers decide.
//   - I9: an empty directory is initialized once, after Create. Every deletion names the copy's identity and begins
//     with a rename.
//   - A built-in driver's server that is down moves only if an operator started the move in that state (see
//     lifecycle_down.go).
//   - A copy taken under writes may be inconsistent. It is never promoted without its source, or read as records.
//
// # Layout
//
//	<dir>/active/<topic id>-<index>/
//	<dir>/staged/<topic id>-<index>-<move id>/
//	<dir>/quarantined/<topic id>-<index>-<identity>/
//	<dir>/claims/<topic id>-<index>-<move id>.json
//	<dir>/trash/
//
// Each copy holds "copy.json" (see record) and the driver's directory, named "data", or "away" while it is fenced.
// Between the flip and the first successful start, a copy also holds "baseline". A copy that a move brought keeps the
// files of its audit (see auditListing). The files of an adopted directory, and of a move to a chosen path (see
// pathReservation), are at that path instead.
package directory
