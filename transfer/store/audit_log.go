package store

import (
	"context"
	"time"

	"github.com/naradctl/naradctl-plane/internal/cluster"
)

// SegmentDigest describes a segment file of a source's copy.
type SegmentDigest struct {
	// Records are the acknowledged records that it holds.
	Records cluster.OffsetRange
	Size    cluster.Bytes
	// Digest is the XXH3-64 of the whole file.
	Digest uint64
}

// FetchRecords returns the first readable records in [from, to) of a source's copy, or none.
type FetchRecords func(ctx context.Context, from, to cluster.Offset) ([]Record, error)

// LogAudit is the result of auditing segments. It has no mismatches if they arrived intact.
type LogAudit struct {
	// Repaired names the damaged files that were restored from the source's copy.
	Repaired   []string
	Mismatches []Mismatch
	// LogStart is where the owner's log starts. Records below it were not compared.
	LogStart cluster.Offset
	// Opened is opaque input for SourceAuditor.AuditOpened. It may be empty.
	Opened []byte
	// Covered is the range below LogStart, followed by the records that were compared, in ascending order. If a store
	// leaves it empty, all records of the segments count as compared.
	Covered []cluster.OffsetRange
}

// LogAuditor is an optional interface of a PartitionStore whose records never change. Any later owner can therefore be
// compared with the source's copy. All methods read from disk, use no cached digests and yield to clients.
//
// The source's copy is closed, and either active or quarantined. A call fails if the copy is renamed meanwhile.
type LogAuditor interface {
	// CopyHWM returns the high watermark of a source's copy.
	CopyHWM(ctx context.Context, p cluster.PartitionID, id Identity) (cluster.Offset, error)
	// DigestCopy describes the first few segments of a source's copy that hold records in [from, to).
	DigestCopy(
		ctx context.Context, p cluster.PartitionID, id Identity, from, to cluster.Offset,
	) ([]SegmentDigest, error)
	// ReadCopy returns the first readable records in [from, to) of a source's copy. The result may be empty.
	ReadCopy(ctx context.Context, p cluster.PartitionID, id Identity, from, to cluster.Offset) ([]Record, error)
	// ReadOwned returns the first records from an offset on of the open log, and the offset at which that log starts.
	// The records end before any damage, and omit offsets that a repair gave up.
	ReadOwned(p cluster.PartitionID, from cluster.Offset, limit int) (_ []Record, start cluster.Offset, _ error)
	// AuditSegments compares the open log with the segments that a move took from its source, and repairs damage with
	// fetch. It skips the records below the start of the log.
	AuditSegments(
		ctx context.Context, p cluster.PartitionID, move cluster.MoveID, segments []SegmentDigest, fetch FetchRecords,
	) (LogAudit, error)
}

// SourceAuditor is an optional interface of a LogAuditor, with which a source checks what only its own copy can show.
type SourceAuditor interface {
	// Unexpired returns the first unexpired record in a range of a source's copy, and the time until the whole range
	// has expired. left is zero if no record is unexpired. With a zero retention, records never expire.
	Unexpired(
		ctx context.Context, p cluster.PartitionID, id Identity, records cluster.OffsetRange, retention time.Duration,
	) (first cluster.Offset, left time.Duration, err error)
	// AuditOpened compares the consumer groups and the end of a source's copy with LogAudit.Opened. skipping lists the
	// groups that would skip records, each with the first skipped offset.
	AuditOpened(
		p cluster.PartitionID, id Identity, move cluster.MoveID, opened []byte,
	) (found []Mismatch, skipping []GroupOffset, err error)
}
