package dataplane

import (
	"time"

	"github.com/naradctl/naradctl-plane/internal/cluster"
)

// Request limits. A request that exceeds one is refused with INVALID.
const (
	// MaxProduceBytes limits an encoded ProduceRequest. MaxProduceRecords limits its record count, because even empty
	// records cost memory and time.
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

// Config holds the startup settings of an agent's data plane.
type Config struct {
	// IngressMaxBytes limits the records that are accepted but not yet delivered. At the limit, produce fails with
	// LIMIT. Size it for the traffic during the longest owner outage that the agent should absorb.
	IngressMaxBytes cluster.Bytes
	// DiskReserve is the free space below which produce fails with LIMIT, so that local partitions can still be
	// appended to. Zero disables the check.
	DiskReserve cluster.Bytes
	// RerouteAfter is how long a batch waits for its partition before it is rerouted to another. A batch with keys
	// waits for keyOrderTimeout instead, unless the owner is dead.
	RerouteAfter time.Duration
	// DispatchMemory limits the queued records that are cached in memory. The rest are read back from the database.
	DispatchMemory cluster.Bytes
	// BatchBytes bounds one append of queued records to a partition. Zero is 1 MiB.
	BatchBytes cluster.Bytes
	// AppendsPerOwner bounds the appends in flight to one owner. Each holds up to batchBytes.
	AppendsPerOwner int
	// RequestTimeout bounds one call to a peer. If it is shorter than a busy disk needs to sync a batch, retries cause
	// duplicates.
	RequestTimeout time.Duration
	// VisibilityTimeout is the default duration of a reservation.
	VisibilityTimeout time.Duration
	// MaxReservations bounds the delivered and unacknowledged records per group and partition. At the limit only
	// records whose reservation has expired are delivered.
	MaxReservations int
	// MaxGroups limits the consumer groups in memory per partition. At the limit, a consume by another group fails with
	// LIMIT.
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
