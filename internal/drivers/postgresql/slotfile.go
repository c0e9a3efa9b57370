package postgresql

import (
	"encoding/binary"
	"errors"
	"fmt"
	"hash/crc32"
	"path"
	"slices"
	"strings"
)

// Directories with the state of replication slots and of logical decoding.
const (
	slotDir     = "pg_replslot"
	snapshotDir = "pg_logical/snapshots"
	mappingDir  = "pg_logical/mappings"
)

// Offsets in a slot's state file, which is ReplicationSlotOnDisk in the host's byte order. PostgreSQL 14 and 15 write
// version 2, 16 writes version 3, and 17 and 18 write version 5.
const (
	slotChecksumAt    = 4
	slotVersionAt     = 8 // the checksum covers the file from here
	slotNameAt        = 16
	slotDatabaseAt    = 80
	slotPersistencyAt = 84
	slotXminAt        = 88
	slotCatalogXminAt = 92
	slotRestartAt     = 96
	slotInvalidatedAt = 104
	slotConfirmedAt   = 112
	slotTwoPhaseLSNAt = 120
	slotTwoPhaseAt    = 128
	slotPluginAt      = 129
	slotSyncedAt      = 193 // since version 5
	slotFailoverAt    = 194 // since version 5

	slotMagic    = 0x1051CA1
	slotNameSize = 64
)

var castagnoli = crc32.MakeTable(crc32.Castagnoli)

// slot is the saved state of a replication slot.
type slot struct {
	slotIdentity
	name string
	// persistent is false for a temporary slot, and for one whose creation has not finished.
	persistent         bool
	xmin, catalogXmin  uint32
	restart, confirmed uint64
	// file is the state file for a copy of the slot.
	file []byte
}

// slotIdentity holds the properties that advancing a slot does not change.
type slotIdentity struct {
	database    uint32 // zero for a physical slot
	plugin      string
	twoPhase    bool
	twoPhaseLSN uint64
	failover    bool
	invalid     bool
	reserved    bool // false for a physical slot that was never used
}

func parseSlot(file []byte) (slot, error) {
	order := binary.NativeEndian
	if len(file) <= slotFailoverAt || order.Uint32(file) != slotMagic ||
		order.Uint32(file[slotChecksumAt:]) != crc32.Checksum(file[slotVersionAt:], castagnoli) {
		return slot{}, errors.New("a replication slot has a damaged state file")
	}
	text := func(at int) string {
		value, _, _ := strings.Cut(string(file[at:at+slotNameSize]), "\x00")
		return value
	}
	s := slot{
		name:        text(slotNameAt),
		persistent:  order.Uint32(file[slotPersistencyAt:]) == 0,
		xmin:        order.Uint32(file[slotXminAt:]),
		catalogXmin: order.Uint32(file[slotCatalogXminAt:]),
		restart:     order.Uint64(file[slotRestartAt:]),
		confirmed:   order.Uint64(file[slotConfirmedAt:]),
		file:        slices.Clone(file),
	}
	s.slotIdentity = slotIdentity{
		database:    order.Uint32(file[slotDatabaseAt:]),
		plugin:      text(slotPluginAt),
		twoPhase:    file[slotTwoPhaseAt] != 0,
		twoPhaseLSN: order.Uint64(file[slotTwoPhaseLSNAt:]),
		invalid:     order.Uint32(file[slotInvalidatedAt:]) != 0,
		reserved:    s.restart != 0,
	}
	switch version := order.Uint32(file[slotVersionAt:]); version {
	case 2:
		s.invalid = order.Uint64(file[slotInvalidatedAt:]) != 0 && s.restart == 0
	case 3:
	case 5:
		s.failover = file[slotFailoverAt] != 0
		// A promoted standby keeps the flag of the slots that it synchronized. It has no effect on a primary, but a
		// standby refuses to advance or drop such a slot.
		s.file[slotSyncedAt] = 0
		order.PutUint32(s.file[slotChecksumAt:], crc32.Checksum(s.file[slotVersionAt:], castagnoli))
	default:
		return slot{}, fmt.Errorf("replication slots have format %d, which this release cannot carry", version)
	}
	if s.name == "" || strings.Trim(s.name, "abcdefghijklmnopqrstuvwxyz0123456789_") != "" {
		return slot{}, fmt.Errorf("a replication slot has the invalid name %q", s.name)
	}
	return s, nil
}

// parseSlots returns the persistent slots by name. A restart would drop the others too.
func parseSlots(files [][]byte) (map[string]slot, error) {
	slots := map[string]slot{}
	for _, file := range files {
		s, err := parseSlot(file)
		if err != nil {
			return nil, err
		}
		if s.persistent {
			slots[s.name] = s
		}
	}
	return slots, nil
}

func (s slot) logical() bool { return s.database != 0 }

// retainsWAL reports whether the slot has a position from which a consumer can continue.
func (s slot) retainsWAL() bool { return s.reserved && !s.invalid }

// position is how far the consumer has confirmed.
func (s slot) position() uint64 {
	if s.logical() {
		return s.confirmed
	}
	return s.restart
}

// slotCopy is a slot on the standby.
type slotCopy struct {
	// slot is the state that survives a crash.
	slot
	// The server's current values, which it does not save after every advance.
	livePosition, liveRestart uint64
	databaseName              string
}

// canFollow reports whether advancing the copy makes it equivalent to the original. Otherwise it must be replaced.
func (c slotCopy) canFollow(original slot) bool {
	switch {
	case c.slotIdentity != original.slotIdentity:
		return false
	case c.invalid:
		return true
	case c.livePosition > original.position():
		return false // the original was dropped and created again
	}
	return c.logical() || holdsBack(c.xmin, original.xmin) && holdsBack(c.catalogXmin, original.catalogXmin)
}

// equivalent reports whether a consumer can continue from the copy without a gap, also after a crash. A logical copy
// that is behind repeats changes. That needs catalog rows, and the source has retained only those from its own horizon.
func (c slotCopy) equivalent(original slot) bool {
	if !c.canFollow(original) {
		return false
	}
	return !c.logical() || c.invalid || c.confirmed == original.confirmed ||
		!xidPrecedes(c.catalogXmin, original.catalogXmin)
}

// holdsBack reports whether a vacuum horizon keeps all rows that the wanted one keeps. Zero means no horizon.
func holdsBack(horizon, wanted uint32) bool {
	return (horizon == 0) == (wanted == 0) && !xidPrecedes(wanted, horizon)
}

// xidPrecedes compares transaction IDs, which wrap around.
func xidPrecedes(a, b uint32) bool { return int32(a-b) < 0 }

// snapshots selects, from the names in snapshotDir, the paths that decoding needs to resume at the slot's restart
// position. Without the snapshots, decoding would silently skip every transaction that overlaps a transaction running
// at the restart position.
func (s slot) snapshots(names []string) (paths []string) {
	if !s.logical() || !s.retainsWAL() {
		return nil
	}
	for _, name := range names {
		var high, low uint64
		if _, err := fmt.Sscanf(name, "%X-%X.snap", &high, &low); err != nil || !strings.HasSuffix(name, ".snap") {
			continue
		}
		switch lsn := high<<32 | low; {
		case lsn == s.restart:
			return []string{path.Join(snapshotDir, name)}
		case lsn > s.restart && lsn <= s.confirmed:
			paths = append(paths, path.Join(snapshotDir, name))
		}
	}
	return paths
}

// mappings selects, from the names in mappingDir, the paths that decoding needs for rewritten catalog tables.
func (s slot) mappings(names []string) (paths []string) {
	if !s.logical() || !s.retainsWAL() {
		return nil
	}
	for _, name := range names {
		var database, relation, high, low uint64
		_, err := fmt.Sscanf(strings.Replace(name, "_", "-", 1), "map-%x-%x-%X-%X-", &database, &relation, &high, &low)
		if err == nil && high<<32|low >= s.restart {
			paths = append(paths, path.Join(mappingDir, name))
		}
	}
	return paths
}

// segmentStart returns the position at which a WAL file begins, if name is that of a segment.
func segmentStart(name string, segmentSize uint64) (start uint64, ok bool) {
	var timeline, high, index uint64
	if !segmentName.MatchString(name) {
		return 0, false
	}
	_, err := fmt.Sscanf(name, "%8X%8X%8X", &timeline, &high, &index)
	return high<<32 + index*segmentSize, err == nil
}

// firstMissingSegment returns the start of the first segment with positions in [from, to) that is not among names.
func firstMissingSegment(names []string, from, to, segmentSize uint64) (start uint64, missing bool) {
	present := map[uint64]bool{}
	for _, name := range names {
		if start, ok := segmentStart(name, segmentSize); ok {
			present[start] = true
		}
	}
	for start = from - from%segmentSize; start < to; start += segmentSize {
		if !present[start] {
			return start, true
		}
	}
	return 0, false
}

func formatLSN(lsn uint64) string { return fmt.Sprintf("%X/%X", lsn>>32, uint32(lsn)) }
