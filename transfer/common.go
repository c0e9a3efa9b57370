package transfer

import (
	"crypto/rand"
	"encoding/binary"
	"time"

	"github.com/naradctl/naradctl-plane/internal/cluster"
	"github.com/naradctl/naradctl-plane/internal/faults"
)

// Headers that a bulk read carries in addition to Range.
const (
	HeaderMoveID       = "Narad-Move-Id"
	HeaderIncarnation  = "Narad-Incarnation"
	HeaderFileIdentity = "Narad-File-Identity"
)

// headerPaced allows the source to delay a bulk read or a replication stream. Older destinations omit the header, and
// must not be delayed, because they cannot ask the source to stop pacing.
const headerPaced = "Narad-Paced"

// BulkPath is the prefix of bulk reads; topic id, partition and file name follow.
const BulkPath = "/transfer/v1/"

const (
	defaultCallTimeout     = 5 * time.Second
	defaultProgressTimeout = 10 * time.Second
	defaultFreezeTimeout   = 10 * time.Second
	defaultStreams         = 4
	// bufferSize is the unit in which bulk data is read, sent and staged. It fits the CPU cache. Buffers of 1 MiB have
	// lower throughput and delay client requests for longer.
	bufferSize = 256 << 10
	// paceBurst is the burst size of the copy rate limiter.
	paceBurst = 1 << 20
	// minPortion is the smallest read of a rate-limited pull, except at the end of a range or under a very low limit.
	minPortion = 32 << 10
	// maxMessageBytes limits the size of a source's response. The largest is a manifest with all block digests (8 bytes
	// per MiB) and all group offsets. The limit allows a partition of 7 TiB with a million files.
	maxMessageBytes = 512 << 20
	// maxNameBytes bounds a name in a manifest, which may be a whole percent-encoded path.
	maxNameBytes = 12 << 10
)

// Definite reports whether err is a final refusal by the state machine: the command had no effect and never will. Any
// other error leaves the outcome unknown (I8).
func Definite(err error) bool {
	switch cluster.ReasonOf(err) {
	case 0, cluster.ReasonNoLeader, cluster.ReasonLimit, cluster.ReasonBug:
		return false
	}
	return true
}

// jitter returns a random number below 1024. Like nonces it comes from crypto/rand, which the simulation makes
// deterministic.
func jitter() uint32 {
	var b [2]byte
	_, _ = rand.Read(b[:]) // never fails
	return uint32(binary.LittleEndian.Uint16(b[:])) % 1024
}

func hit(point string, p cluster.PartitionID, move cluster.MoveID, h cluster.Handoff) error {
	if !faults.Enabled {
		return nil
	}
	return faults.Hit(faults.Event{
		Point: point, TopicID: uint64(p.Topic), Index: p.Index, MoveID: uint64(move), Handoff: uint32(h),
	})
}
