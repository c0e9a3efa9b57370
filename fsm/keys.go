package fsm

import (
	"encoding/binary"

	"github.com/naradctl/naradctl-plane/internal/cluster"
)

// formatVersion is the version of the key space. Version 1 has the prefixes below, and values from
// naradplane.storage.v1.
const formatVersion = 1

// Each key starts with a one-byte prefix. Integers are big-endian, so that keys sort numerically.
const (
	prefixLocal      = 'l' // applied index and consensus metadata; excluded from the state hash
	prefixMeta       = 'm' // format, level, revision, next raft id, restore record
	prefixNode       = 'n'
	prefixTopic      = 't'
	prefixAssignment = 'a'
	prefixOutcome    = 'o'
	prefixSettings   = 's'
	prefixController = 'c'
	prefixHistory    = 'h' // revision → RevisionRecord
	prefixRequest    = 'q' // revision → ResultRecord
	prefixEnded      = 'v' // revision, partition → MoveHistoryRecord
	prefixClaim      = 'k' // partition, node, identity → ClaimRecord, until the partition is confirmed
	prefixEvent      = 'e' // id → EventRecord
	prefixAccess     = 'x'
	prefixRemoved    = 'r' // store id of a removed node → its last incarnation
	prefixGeneration = 'g' // node id → the generation of its data directory
	prefixTombstone  = 'd' // revision of a topic's removal → TombstoneRecord
	prefixLastMove   = 'u' // id of a leaving node → the revision at which its moves last changed
	prefixRetired    = 'z' // store id of a decommissioned node → the revision of its removal
)

var (
	keyApplied      = []byte{prefixLocal, 'a'}
	keyConsensus    = []byte{prefixLocal, 'c'}
	keyFormat       = []byte{prefixMeta, 'f'}
	keyRevision     = []byte{prefixMeta, 'r'}
	keyNextRaftID   = []byte{prefixMeta, 'i'}
	keyRestored     = []byte{prefixMeta, 'b'}
	keyLevel        = []byte{prefixMeta, 'v'}
	keyPresumeBelow = []byte{prefixMeta, 'p'}
	keySettings     = []byte{prefixSettings}
	keyAccess       = []byte{prefixAccess}
)

func keyString(prefix byte, s string) []byte { return append([]byte{prefix}, s...) }

func key64(prefix byte, n uint64) []byte {
	return binary.BigEndian.AppendUint64([]byte{prefix}, n)
}

func keyPartition(prefix byte, p cluster.PartitionID) []byte {
	return binary.BigEndian.AppendUint32(key64(prefix, uint64(p.Topic)), p.Index)
}

func keyOutcome(p cluster.PartitionID, move cluster.MoveID) []byte {
	return binary.BigEndian.AppendUint64(keyPartition(prefixOutcome, p), uint64(move))
}

func keyEnded(r cluster.Revision, p cluster.PartitionID) []byte {
	k := binary.BigEndian.AppendUint64(key64(prefixEnded, uint64(r)), uint64(p.Topic))
	return binary.BigEndian.AppendUint32(k, p.Index)
}

func keyClaim(p cluster.PartitionID, node cluster.NodeID, identity uint64) []byte {
	return binary.BigEndian.AppendUint64(append(keyPartition(prefixClaim, p), node...), identity)
}

func value64(n uint64) []byte { return binary.BigEndian.AppendUint64(nil, n) }

func decode64(b []byte) uint64 { return binary.BigEndian.Uint64(b) }
