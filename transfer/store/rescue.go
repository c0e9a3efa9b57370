package store

import "github.com/naradctl/naradctl-plane/internal/cluster"

// Volatile is an optional interface of a Replicating store whose frozen source may hold acknowledged writes only in
// memory. If that source exits, the standby can be the only complete copy, even if its move does not complete. So
// can any staged copy if the source's host is lost: LostWrites and Rescue apply whatever FreezesInMemory reports.
type Volatile interface {
	// FreezesInMemory reports whether the driver's frozen source may hold acknowledged writes only in memory.
	FreezesInMemory() bool
	// MayBeAdopted reports whether the partition holds adopted data, or its topic is no longer known.
	MayBeAdopted(p cluster.PartitionID) bool
	// LostWrites reports whether the source's service exited while the move had frozen it, or its files were replaced
	// since the move began. The call fails until that freeze has ended, and with NOT_FOUND if the copy that the move
	// read is no longer the active one. It returns false only while that copy is served. Otherwise the call fails with
	// CORRUPT if the copy is missing or has failed to start, and with BLOCKED if that is not known yet. A later owner
	// reports true if its copy descends from such a replacement, and fails with NOT_FOUND otherwise.
	LostWrites(p cluster.PartitionID, move cluster.MoveID) (bool, error)
	// Rescue quarantines the staged or stranded copy of an ended move, in a state that an operator can adopt. It is
	// idempotent. It does nothing if the copy is gone or its directory is no longer the move's.
	Rescue(p cluster.PartitionID, move cluster.MoveID, reason string) error
}
