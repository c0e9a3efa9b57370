package dataplane

import (
	"time"

	"github.com/naradctl/naradctl-plane/internal/cluster"
)

// Limits of requests. Beyond them a request is refused with INVALID.
const (
	// MaxProduceBytes bounds an encoded ProduceRequest, MaxProduceRecords its records: a record takes memory and time
	// also when it is empty.
	MaxProduceBytes   = 4 << 20
	MaxProduceRecords = 100_000
	// MaxConsumeRecords, MaxConsumeBytes and MaxConsumeWait bound one Consume.
	MaxConsumeRecords = 10_000
	MaxConsumeBytes   = 4 << 20
	MaxConsumeWait    = 30 * time.Second
	// MaxReceipts bounds the receipts of one Ack or Extend.
	MaxReceipts = 10_000
	// MinVisibility and MaxVisibility bound how long records are reserved.
	MinVisibility = time.Second
	MaxVisibility = 12 * time.Hour

	// batchBytes bounds one append to one partition; a single queue entry may exceed it.
	batchBytes = 1 << 20

	defaultConsumeRecords = 100
	defaultConsumeBytes   = 1 << 20
)

// Config holds the start-up settings of an agent's data plane.
type Config struct {
	// IngressMaxBytes bounds what is accepted and not yet delivered. At the limit produce is refused
	// with LIMIT. Rule of thumb: what arrives during the longest outage of an owner to ride out.
	IngressMaxBytes cluster.Bytes
	// DiskReserve is the free space on the agent's disk below which produce is refused with LIMIT, so
	// that the partitions' owners on the same disk can still append. Zero switches the guard off.
	DiskReserve cluster.Bytes
	// RerouteAfter is how long a batch waits for its own partition before another one gets it. One with keys waits for
	// keyOrderTimeout, unless the owner is dead.
	RerouteAfter time.Duration
	// DispatchMemory bounds accepted records that are kept in memory for their dispatch. What exceeds
	// it is read back from the database.
	DispatchMemory cluster.Bytes
	// BatchBytes bounds one append of queued records to a partition. Zero is 1 MiB.
	BatchBytes cluster.Bytes
	// AppendsPerOwner bounds the appends in flight to one owner. Each holds up to batchBytes.
	AppendsPerOwner int
	// RequestTimeout bounds one call to a peer. Less than the time to sync batchBytes on a busy disk
	// makes duplicates.
	RequestTimeout time.Duration
	// VisibilityTimeout is how long records are reserved when the consumer does not say.
	VisibilityTimeout time.Duration
	// MaxReservations bounds the delivered and unacknowledged records per group and partition. At the limit only
	// records whose reservation has expired are delivered.
	MaxReservations int
	// MaxGroups bounds the groups of one partition that are in memory. At the limit a consume by a
	// further group is refused with LIMIT.
	MaxGroups int
}

// DefaultConfig returns the default of every key.
func DefaultConfig() Config {
	return Config{
		IngressMaxBytes:   1 << 30,
		DiskReserve:       256 << 20,
		RerouteAfter:      20 * time.Millisecond,
		DispatchMemory:    64 << 20,
		AppendsPerOwner:   32,
		RequestTimeout:    5 * time.Second,
		VisibilityTimeout: 30 * time.Second,
		MaxReservations:   50_000,
		MaxGroups:         1000,
	}
}
