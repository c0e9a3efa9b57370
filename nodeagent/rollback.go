package nodeagent

import (
	"cmp"
	"context"
	"errors"
	"maps"
	"slices"
	"sync"
	"time"

	"go.uber.org/zap"
	"golang.org/x/sync/errgroup"

	"github.com/naradctl/naradctl-plane/internal/cluster"
	"github.com/naradctl/naradctl-plane/internal/rpc/wire"
	planev1 "github.com/naradctl/naradctl-plane/proto/naradplane/v1"
	"github.com/naradctl/naradctl-plane/transfer/store"
)

// registrationWait is how long a starting agent waits for the controllers before it serves from its cached view. Only
// the controllers can tell whether its disk was rolled back.
const registrationWait = 3 * time.Second

// rollbackState tracks the recovery of a data directory that was rolled back to an older state. It is safe for
// concurrent use.
type rollbackState struct {
	mu    sync.Mutex
	found bool
	// deadHWMs holds the high watermarks recorded when the node was declared dead. They survive a change of leader.
	deadHWMs []cluster.PartitionOffset
	missing  map[cluster.PartitionID]uint64
	// pending holds the logs of an older directory that are yet to be renumbered. It is nil until they were listed.
	pending map[cluster.PartitionID]store.Identity
	// finished is set once the directory is no longer marked as older.
	finished bool
}

func (b *rollbackState) note(p cluster.PartitionID, missing uint64) {
	b.mu.Lock()
	defer b.mu.Unlock()
	if b.missing == nil {
		b.missing = map[cluster.PartitionID]uint64{}
	}
	b.found = true
	b.missing[p] += missing
	delete(b.pending, p)
}

// maxMissingListed limits how many partitions with missing records a heartbeat lists.
const maxMissingListed = 3

func (b *rollbackState) report() *planev1.SetBack {
	b.mu.Lock()
	defer b.mu.Unlock()
	if !b.found {
		return nil
	}
	out := &planev1.SetBack{Partitions: uint32(len(b.missing))}
	var missing []cluster.PartitionOffset
	for p, n := range b.missing {
		if out.Records += n; n > 0 {
			missing = append(missing, cluster.PartitionOffset{Partition: p, Offset: cluster.Offset(n)})
		}
	}
	slices.SortFunc(missing, func(a, b cluster.PartitionOffset) int {
		return cmp.Or(cmp.Compare(b.Offset, a.Offset), a.Partition.Compare(b.Partition))
	})
	out.Missing = wire.PartitionOffsetsToProto(missing[:min(len(missing), maxMissingListed)])
	return out
}

// SetBack returns how many partitions were renumbered after a disk rollback since the agent started, and how many of
// their records are known to be missing.
func (a *Agent) SetBack() (partitions int, records uint64) {
	r := a.rollback.report()
	return int(r.GetPartitions()), r.GetRecords()
}

// Renumbered records that a rolled-back log continues at new offsets. The partition store calls it.
func (a *Agent) Renumbered(p cluster.PartitionID, missing uint64) {
	a.rollback.note(p, missing)
	a.log.Error("the partition's log was rolled back: continuing at new offsets", zap.Stringer("partition", p),
		zap.Uint64("records_missing", missing))
}

// awaitRegistration delays opening partitions until registration has checked for a rollback, or registrationWait has
// passed.
func (a *Agent) awaitRegistration(ctx context.Context) {
	t := time.NewTimer(registrationWait)
	defer t.Stop()
	if a.Joined() != nil {
		t.Stop() // nothing in this directory may be served without the controllers
	}
	select {
	case <-a.registeredFirst:
	case <-t.C:
		a.log.Warn("no controller has registered this agent yet: serving the partitions that it last owned")
	case <-ctx.Done():
	}
}

// recordedIncarnation returns the incarnation that the cluster has recorded for this data directory, and marks the
// directory if that reveals a rollback.
func (a *Agent) recordedIncarnation(ctx context.Context) (cluster.Incarnation, error) {
	complain := time.NewTimer(2 * time.Second)
	defer complain.Stop()
	for viewed := false; !viewed; {
		select {
		case <-a.firstView: // the first view is linearizable
			viewed = true
		case <-complain.C:
			err := a.watches[0].failure()
			if a.removedWhileDown() {
				return 0, cmp.Or(a.db.SetRemoved(), ErrRemoved)
			}
			a.session.setProblem("no state of the cluster yet: %v", err)
			a.log.Warn("cannot get the cluster state from any controller, retrying",
				zap.Strings("controllers", a.cfg.Controllers), zap.Uint64("queued_records", a.queued()), zap.Error(err))
			complain.Reset(10 * time.Second)
		case <-ctx.Done():
			return 0, ctx.Err()
		}
	}
	if err := a.awaitAccessList(ctx); err != nil {
		return 0, err
	}
	a.mu.Lock()
	self, ok := a.mu.view.Nodes[a.cfg.NodeID]
	a.mu.Unlock()
	if !ok && a.leaving() {
		return 0, a.unknownNode() // the node was removed, but crashed before recording that
	}
	if !ok || self.StoreID != a.db.StoreID() {
		return 0, nil
	}
	a.rollback.mu.Lock()
	a.rollback.deadHWMs = self.DeadHWMs
	a.rollback.mu.Unlock()
	if inc, _ := a.session.Incarnation(); self.Incarnation >= inc {
		// Persist the mark first: raising the incarnation erases the evidence of the rollback.
		if err := a.markOlder("incarnation", uint64(inc), uint64(self.Incarnation)); err != nil {
			return 0, err
		}
	}
	return self.Incarnation, nil
}

// markOlder durably marks the data directory as rolled back, because one of its counters is behind the cluster's.
func (a *Agent) markOlder(counter string, local, known uint64) error {
	if err := a.db.SetOlder(true); err != nil {
		return err
	}
	a.rollback.mu.Lock()
	a.rollback.found = true
	a.rollback.mu.Unlock()
	a.log.Error("the data directory is an older copy: the cluster has seen a later "+counter+" of this agent",
		zap.Uint64(counter, local), zap.Uint64("known", known))
	return nil
}

// renumberConcurrency overlaps the fsyncs of several logs. The node sends no heartbeat until all are renumbered.
const renumberConcurrency = 8

// checkRollback compares the local logs with the high watermarks that the cluster knows, and renumbers those that are
// behind. In a directory marked as rolled back, it also renumbers logs without a known high watermark.
func (a *Agent) checkRollback(known []cluster.PartitionOffset) {
	owned, hwms := a.ownedSet(), map[cluster.PartitionID]cluster.Offset{}
	a.rollback.mu.Lock()
	for _, k := range slices.Concat(a.rollback.deadHWMs, known) {
		if owned[k.Partition] { // a copy that lost ownership is salvaged unchanged
			hwms[k.Partition] = max(hwms[k.Partition], k.Offset)
		}
	}
	a.rollback.deadHWMs = nil
	a.rollback.mu.Unlock()
	older, err := a.db.Older()
	copies, cerr := a.store.Copies()
	if err = errors.Join(err, cerr); err != nil {
		a.log.Error("cannot compare the copies with the cluster's state", zap.Error(err))
		return
	}
	copies = slices.DeleteFunc(slices.Clone(copies), a.handedOff)
	unknown := map[cluster.PartitionID]store.Identity{}
	for _, c := range copies {
		if _, ok := hwms[c.Partition]; !ok && older && c.Place == store.Active && a.store.HasOffsets(c.Partition) {
			unknown[c.Partition] = c.Identity
		}
	}
	// Renumber logs without a known high watermark only at the first registration. Renumbering can take longer than
	// dead_after, which makes the node register again.
	first := older && a.rollback.expect(unknown)
	var g errgroup.Group
	g.SetLimit(renumberConcurrency)
	for _, c := range copies {
		hwm, ok := hwms[c.Partition]
		if c.Place != store.Active || !ok && !first {
			continue
		}
		g.Go(func() error {
			if err := a.store.Reached(c.Partition, hwm, !ok); err != nil {
				a.log.Error("cannot renumber a rolled-back log yet: it stays closed",
					zap.Stringer("partition", c.Partition), zap.Error(err))
			}
			return nil
		})
	}
	_ = g.Wait() // errors are logged per partition
	a.finishRollback()
}

// handedOff reports whether a copy has moved to another node. It accepts no more appends, and its audit compares
// offsets with the owner's.
func (a *Agent) handedOff(c store.Copy) bool {
	_, o := a.departureOf(c)
	return o != nil && o.Kind != cluster.OutcomeCancelled
}

// expect records the logs that have to be renumbered. It returns false if they were recorded before.
func (b *rollbackState) expect(logs map[cluster.PartitionID]store.Identity) bool {
	b.mu.Lock()
	defer b.mu.Unlock()
	if b.pending != nil {
		return false
	}
	b.pending = logs
	return true
}

// finishRollback removes the mark of an older directory once each pending log was renumbered or is gone. A closed log
// is renumbered only when it is opened, so until then the mark has to survive a restart.
func (a *Agent) finishRollback() {
	b := &a.rollback
	b.mu.Lock()
	pending, finished := maps.Clone(b.pending), b.finished
	b.mu.Unlock()
	if pending == nil || finished {
		return
	}
	copies, err := a.store.Copies()
	if err != nil || slices.ContainsFunc(copies, func(c store.Copy) bool {
		identity, ok := pending[c.Partition]
		return ok && c.Place == store.Active && c.Identity == identity
	}) {
		return
	}
	if err := a.db.SetOlder(false); err != nil {
		a.log.Error("the data directory stays marked as an older copy", zap.Error(err))
		return
	}
	b.mu.Lock()
	defer b.mu.Unlock()
	b.finished = true
}
