package dataplane

import (
	"context"
	"slices"

	"go.uber.org/zap"

	"github.com/naradctl/naradctl-plane/internal/cluster"
)

// Removing records from the ingress queue takes disk space before it frees any: the database logs the removals, and a
// compaction rewrites the remaining records. On a full disk those writes wait, and delivery would stop permanently.

// smallQueueBytes is a queue size that needs neither a check of the disk nor a compaction.
const smallQueueBytes = 1 << 20

// checkQueueSpace refuses records while the disk lacks the free space to rewrite the queue.
func (s *Service) checkQueueSpace() error {
	_, queued := s.in.depth()
	if queued < smallQueueBytes || s.deps.DiskFree == nil {
		return nil
	}
	// A disk that cannot be measured is judged by its writes.
	if free, err := s.deps.DiskFree(); err == nil && uint64(free) < queued {
		return retryableError(cluster.ReasonLimit, "ingress_bytes",
			"the ingress queue holds %d bytes and needs as much free space to drain, but the disk has %d bytes left",
			queued, free)
	}
	return nil
}

// reclaimQueueSpace compacts the queue if it mostly consists of delivered records. The database compacts only when it
// is written to, which never happens again once the space of delivered records makes this agent refuse producers.
func (s *Service) reclaimQueueSpace(ctx context.Context) {
	_, queued := s.in.depth()
	if _, refusal := s.CheckAdmission(); queued >= smallQueueBytes && refusal == nil &&
		(s.deps.Room == nil || s.deps.Room() == nil) {
		return // the queue is in use, and its writes cause compactions
	}
	start, end := s.in.prefix, append(slices.Clone(s.in.prefix), slices.Repeat([]byte{0xff}, keySuffixLen+1)...)
	used, err := s.in.db.EstimateDiskUsage(start, end)
	if err == nil && used > 2*queued+smallQueueBytes {
		err = s.in.db.Compact(ctx, start, end, false)
	}
	if err != nil && ctx.Err() == nil {
		s.log.Warn("cannot free the disk space of delivered records", zap.Error(err))
	}
}

// Undelivered calls each for every queue whose partition did not accept the last append.
func (s *Service) Undelivered(each func(p cluster.PartitionID, records uint64, bytes cluster.Bytes)) {
	s.dispatcher.stuck.Range(func(key, _ any) bool {
		p := key.(cluster.PartitionID)
		if queued := s.in.queued(p); queued.records > 0 {
			each(p, queued.records, cluster.Bytes(queued.bytes))
		}
		return true
	})
}

// queued returns the size of one partition's queue, in memory and on disk.
func (in *ingress) queued(p cluster.PartitionID) (total queueSize) {
	in.mu.Lock()
	defer in.mu.Unlock()
	if q := in.mu.queues[p]; q != nil {
		total = amountOf(q.mem...)
		total.add(q.disk)
	}
	return total
}
