package transfer

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"go.uber.org/zap"

	"github.com/naradctl/naradctl-plane/internal/cluster"
	"github.com/naradctl/naradctl-plane/internal/destroy"
	"github.com/naradctl/naradctl-plane/internal/faults"
	"github.com/naradctl/naradctl-plane/internal/telemetry/tracing"
	nodev1 "github.com/naradctl/naradctl-plane/proto/naradnode/v1"
	"github.com/naradctl/naradctl-plane/transfer/store"
)

// Reclaimer deletes the source's copies after their moves have flipped, and salvages them first after a forced
// promotion. Create it with Source.Reclaimer. Step is safe for concurrent use on different markers.
type Reclaimer struct {
	Node
	source   *Source
	producer Producer
	// After returns the grace period: how long a copy is kept once all other conditions for deleting it hold.
	After func() time.Duration
	// Busy, if set, reports whether a move to this node is working on the partition.
	Busy func(cluster.PartitionID) bool
	// Arriving, if set, reports whether a move to this node has yet to finish there.
	Arriving func(cluster.PartitionID, cluster.MoveID) bool
	// Observed, if set, returns a move as the node's watch last showed it. It only ever postpones a reclaim.
	Observed func(cluster.PartitionID, cluster.MoveID) MoveView
	// Holder, if set, keeps copies for longer than After.
	Holder  Holder
	address func(cluster.NodeID) (string, bool)
	audits  auditTable
	// mayLeave is the result of the last Recheck.
	mayLeave atomic.Bool

	mu struct {
		sync.Mutex
		// confirmed holds, by marker key, the time since which the conditions for deletion have held.
		confirmed map[string]time.Duration
	}
}

// Reclaimer returns a Reclaimer for the markers that Ended lists. producer receives salvaged records, and after returns
// the grace period. address resolves the promoted owner, which is asked where the copies differ. If it has no
// address, the records are compared with the current owner's.
func (s *Source) Reclaimer(
	producer Producer, after func() time.Duration, address func(cluster.NodeID) (string, bool),
) *Reclaimer {
	return &Reclaimer{Node: s.cfg.Node, source: s, producer: producer, After: after, address: address}
}

const (
	// pollAfter is the retry interval for a marker whose conditions do not hold yet.
	pollAfter = time.Second
	// salvageBatch and salvageBatchBytes limit one Produce call, in records and in bytes of keys and values.
	salvageBatch      = 500
	salvageBatchBytes = 1 << 20
)

// Step advances the reclaim of one marker of Source.Ended. done means that the marker is gone. Otherwise the caller
// should call again after retryAfter.
//
// Invariant I9: a copy is deleted only by its identity, and only after a linearizable read and the owner's confirmation
// within the same call.
func (r *Reclaimer) Step(ctx context.Context, m Marker) (done bool, retryAfter time.Duration, err error) {
	m = r.source.Latest(m) // with the progress of its audit or salvage
	if wait := r.postpone(m); wait > 0 {
		return false, wait, nil
	}
	wait, err := r.step(ctx, m)
	if err != nil {
		return false, pollAfter, err
	}
	if wait == 0 {
		r.audits.forget(m)
	}
	return wait == 0, wait, nil
}

// postpone returns how long the reclaim of an ordinary flip can wait according to the watch. This saves linearizable
// reads.
func (r *Reclaimer) postpone(m Marker) time.Duration {
	if r.Observed == nil {
		return 0
	}
	v := r.Observed(m.Partition, m.MoveID)
	a := v.Assignment
	if v.Outcome == nil || v.Outcome.Kind != cluster.OutcomeFlipped || !r.holds(m) ||
		a == nil || a.Owner == r.ID || a.Target == r.ID || v.Owner == nil || v.Owner.Status != cluster.NodeAlive {
		return 0
	}
	if !v.Outcome.Opened {
		return pollAfter
	}
	if m.Audit.Open() || r.audits.get(m).repeat {
		return 0
	}
	return r.remaining(m)
}

// step returns the delay before the next call, or zero once the marker is gone.
func (r *Reclaimer) step(ctx context.Context, m Marker) (time.Duration, error) {
	v, err := r.Control.ReadMove(ctx, m.Partition, m.MoveID)
	if err != nil {
		return 0, fmt.Errorf("read move %d of %s: %w", m.MoveID, m.Partition, err)
	}
	r.audits.observe(m, v.Outcome)
	switch {
	case v.Assignment == nil && r.source.watchShowsOwned(m.Partition):
		// Invariant I1: only the marker keeps a stale view from opening the old copy, and the service of a released
		// topic still runs on the new owner.
	case v.Assignment == nil:
		// The topic was deleted, and its deletion removes the copy. Topic ids are never reused.
		return 0, r.source.Forget(m)
	case v.Outcome != nil && v.Outcome.Kind == cluster.OutcomeForced:
		return r.forced(ctx, m, v)
	case v.Outcome != nil && v.Outcome.Kind == cluster.OutcomeFlipped:
		return r.flipped(ctx, m, v)
	case v.Outcome != nil && v.Outcome.Reverted() && v.Outcome.Epoch == v.Assignment.OwnerEpoch:
		return r.reinstate(m)
	case v.Forgotten() && r.undoneByRestore(m, *v.Assignment):
		return r.reinstate(m)
	case v.Forgotten() && m.Salvaged && v.Assignment.Fresh <= uint64(m.MoveID): // not recreated since
		if r.holds(m) && (v.Assignment.Unconfirmed || !v.Assignment.Opened || ownerInDoubt(v)) {
			return pollAfter, nil
		}
		return r.finish(ctx, m, v)
	case !v.Current && !r.holds(m):
		// The move was cancelled, or was reclaimed just before a crash. The marker is useless without its copy.
		return 0, r.source.Forget(m)
	case v.Forgotten() && !r.claimed(m):
		// This is unexpected, because a copy is deleted before its outcome is. Keep the data and alert the operator.
		return 0, cluster.Errorf(cluster.ReasonBlocked,
			"the controllers have no record of move %d, which replaced this copy (identity %d); "+
				"it is kept: when owner %s serves the whole partition, "+
				"\"naradctl-plane cluster partition discard TOPIC/INDEX --from THIS-NODE\" removes it",
			m.MoveID, m.Identity, v.Assignment.Owner)
	}
	return pollAfter, nil
}

// claimed reports whether a later move has a marker for the same copy. That marker then decides what happens to the
// copy.
func (r *Reclaimer) claimed(m Marker) bool {
	return slices.ContainsFunc(r.source.MarkersOf(m.Partition), func(o Marker) bool {
		return o.Identity == m.Identity && o.MoveID > m.MoveID
	})
}

// copyOf finds the marker's copy, active or quarantined, by its identity.
func (r *Reclaimer) copyOf(m Marker) (store.Copy, bool, error) {
	copies, err := CopiesOf(r.Store, m.Partition)
	for _, c := range copies {
		if c.Identity == m.Identity && c.Place != store.Staged {
			return c, true, err
		}
	}
	return store.Copy{}, false, err
}

func (r *Reclaimer) holds(m Marker) bool {
	_, ok, err := r.copyOf(m)
	return ok || err != nil
}

// flipped reclaims the copy of a flipped move, once the new owner has opened the partition, the audit has passed and
// the grace period is over.
func (r *Reclaimer) flipped(ctx context.Context, m Marker, v MoveView) (time.Duration, error) {
	c, ok, err := r.copyOf(m)
	if err != nil {
		return 0, err
	}
	if ok && v.Outcome.Opened {
		if !m.Served && !r.holdsLog(m) {
			// Restored controllers may learn of the flip from this marker alone.
			m.Served = true
			if err := r.source.Update(m); err != nil {
				return 0, err
			}
		}
		if wait, err := r.audit(ctx, &m, c, v); wait > 0 || err != nil {
			r.unconfirm(m)
			return wait, err
		}
	}
	a := v.Assignment
	home := a.Owner == r.ID || a.Target == r.ID
	// If the partition has moved back to this node, the old copy must be quarantined, so that the deletion cannot hit
	// the newer copy, and the newer copy must be open.
	// For a copy that is evicted to make room for that move, the current owner's open copy is enough.
	held, evicted := r.hold(c)
	newerOpen := a.Opened && (a.Owner == r.ID || evicted != "")
	if ok && (!v.Outcome.Opened || home && (c.Place == store.Active || !newerOpen)) {
		// A new grace period for a held copy would stall the move back, which may need its space.
		if a.Owner == r.ID || held == 0 && evicted == "" {
			r.unconfirm(m)
		}
		return pollAfter, nil
	}
	if ok && c.PathReused && v.ReturnUnaudited {
		r.unconfirm(m)
		return pollAfter, nil
	}
	if ok && ownerInDoubt(v) {
		r.unconfirm(m)
		return pollAfter, nil
	}
	if wait := r.remaining(m); ok && wait > 0 {
		return wait, nil
	}
	return r.finish(ctx, m, v)
}

// ownerInDoubt reports whether the current owner's copy may be lost or incomplete.
//
// Invariant I9: a dead owner's disk may be lost, and an old copy is then the best remaining one. The same holds until a
// damaged copy is repaired.
func ownerInDoubt(v MoveView) bool {
	return v.OwnerDamaged || v.Owner != nil && v.Owner.Status == cluster.NodeDead
}

// remaining returns how much longer the copy of an ordinary flip is kept: the rest of the grace period (see confirm) or
// of its hold, whichever is longer.
func (r *Reclaimer) remaining(m Marker) time.Duration {
	c, _, err := r.copyOf(m)
	if err != nil {
		return pollAfter
	}
	held, _ := r.hold(c)
	return max(r.confirm(m), held)
}

// confirm records that the conditions for deletion hold, and returns the rest of the grace period.
func (r *Reclaimer) confirm(m Marker) time.Duration {
	now := r.Runtime.Now()
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.mu.confirmed == nil {
		r.mu.confirmed = map[string]time.Duration{}
	}
	since, ok := r.mu.confirmed[m.key()]
	if !ok {
		since = now
		r.mu.confirmed[m.key()] = now
	}
	return since + r.After() - now
}

func (r *Reclaimer) unconfirm(m Marker) {
	r.mu.Lock()
	defer r.mu.Unlock()
	delete(r.mu.confirmed, m.key())
}

// finish deletes the copy if the owner confirms its own, reports the reclaim and removes the marker. The marker goes
// last, so that a crash repeats the remaining steps.
func (r *Reclaimer) finish(ctx context.Context, m Marker, v MoveView) (time.Duration, error) {
	if err := hit(faults.ReclaimConfirmed, m.Partition, m.MoveID, 0); err != nil {
		return 0, err
	}
	c, ok, err := r.copyOf(m)
	why := r.evidence(m, c)
	if err == nil && ok {
		if r.Arriving != nil && r.Arriving(m.Partition, cluster.MoveID(m.Identity)) {
			return pollAfter, nil // the move that brought the copy still has to describe it for its own audit
		}
		if wait, err := r.awaitOwner(ctx, m, c, v); wait > 0 || err != nil {
			return wait, err
		}
		err = destroy.Copy(r.Store, m.Partition, c.Place, m.Identity, why)
	}
	if err != nil {
		return 0, fmt.Errorf("delete the copy of move %d of %s: %w", m.MoveID, m.Partition, err)
	}
	// A move back to this node may have quarantined the copy since the lookup, in which case nothing was deleted.
	if r.holds(m) {
		return pollAfter, nil
	}
	if ok { // otherwise an operator or an earlier attempt has deleted it
		r.logOf(m.Partition, m.MoveID).Info("copy reclaimed", zap.Uint64("identity", uint64(m.Identity)),
			zap.Stringer("evidence", why), tracing.ID(r.traced(ctx, m.MoveID)))
	}
	if err := hit(faults.ReclaimDeleted, m.Partition, m.MoveID, 0); err != nil {
		return 0, err
	}
	if v.Outcome != nil {
		err := r.Control.ReportReclaimed(ctx, m.Partition, m.MoveID)
		// BLOCKED means that the owner has not opened the partition yet. Keep the marker, so that the report is
		// retried.
		if err != nil && (!Definite(err) || cluster.ReasonOf(err) == cluster.ReasonBlocked) {
			return 0, fmt.Errorf("report reclaimed: %w", err)
		}
	}
	r.unconfirm(m)
	if err := r.source.Forget(m); err != nil {
		return 0, err
	}
	// Other markers of the same copy belong to earlier, cancelled moves. Remove them too. One whose audit failed
	// belongs to a flipped move, and still has to report the reclaim.
	for _, o := range r.source.MarkersOf(m.Partition) {
		if o.Identity == m.Identity && o.Audit != cluster.AuditFailed {
			if err := r.source.Forget(o); err != nil {
				return 0, err
			}
		}
	}
	return 0, nil
}

// awaitOwner returns zero and no error if the copy may be deleted now.
//
// Invariant I9: the controllers' view of the owner's health is several seconds old.
func (r *Reclaimer) awaitOwner(ctx context.Context, m Marker, c store.Copy, v MoveView) (time.Duration, error) {
	found, err := r.checkOwner(ctx, m, c, v)
	again := found.Unfinished
	if err == nil && !again && m.Salvaged {
		again, err = r.resalvage(m, found.Missing)
	}
	if err != nil {
		return 0, fmt.Errorf("the old copy is kept: %w", err)
	}
	if again {
		return nextConfirmStep, nil
	}
	return 0, nil
}

// forced handles the copy after a forced promotion: it quarantines it, salvages its records and then deletes it.
func (r *Reclaimer) forced(ctx context.Context, m Marker, v MoveView) (time.Duration, error) {
	c, ok, err := r.copyOf(m)
	if err != nil {
		return 0, err
	}
	if !ok {
		return r.finish(ctx, m, v)
	}
	if c.Place == store.Active {
		if err := r.Store.Quarantine(m.Partition, m.Identity); err != nil {
			return 0, fmt.Errorf("quarantine the copy of move %d of %s: %w", m.MoveID, m.Partition, err)
		}
		if err := hit(faults.SalvageQuarantine, m.Partition, m.MoveID, 0); err != nil {
			return 0, err
		}
	}
	if m.SalvageEpoch != 0 && m.SalvageEpoch < v.Outcome.Epoch {
		// The promoted copy was lost, with the records that salvage had skipped or produced to it.
		m.Salvaged, m.SalvageAt, m.Matched, m.Resalvaged = false, 0, 0, false
		r.unconfirm(m)
	}
	if !m.Salvaged {
		if m, err = r.salvage(ctx, m, v); errors.Is(err, errOwnerNotServing) {
			return pollAfter, nil
		} else if err != nil {
			return 0, err
		}
	}
	if err := hit(faults.SalvageProduced, m.Partition, m.MoveID, 0); err != nil {
		return 0, err
	}
	if m.Damage != "" {
		return 0, cluster.Errorf(cluster.ReasonCorrupt,
			"the readable part of the quarantined copy was salvaged, the rest is kept: %s; "+
				"repair its disk, or remove it with "+
				"\"naradctl-plane cluster partition discard TOPIC/INDEX --from THIS-NODE\"", m.Damage)
	}
	// Invariant I9: salvage covers only the records that the promoted copy lacks. The others would exist only in that
	// copy, so it must be open and intact when this one is deleted.
	if !v.Outcome.Opened || ownerInDoubt(v) {
		r.unconfirm(m)
		return pollAfter, nil
	}
	if wait := r.confirm(m); wait > 0 {
		return wait, nil
	}
	return r.finish(ctx, m, v)
}

// salvage produces every durable record from the first offset at which the copies may differ. It resumes at
// m.SalvageAt. A batch that was produced but not yet journaled is produced twice.
func (r *Reclaimer) salvage(ctx context.Context, m Marker, v MoveView) (Marker, error) {
	m.SalvageEpoch = v.Outcome.Epoch
	from := m.SalvageAt
	if from == 0 {
		var err error
		from, err = r.salvageFrom(ctx, m, *v.Outcome)
		if errors.Is(err, errUnknownPromotion) {
			from, err = r.matchOwner(ctx, m, v)
			m.Matched = from
		}
		if err != nil {
			return m, err
		}
		if m, err = r.recordDamage(ctx, m, from); err != nil {
			return m, err
		}
	}
	var batch []store.Record
	var bytes int
	total := 0
	flush := func() error {
		if len(batch) == 0 {
			return nil
		}
		if err := r.producer.Produce(ctx, m.Partition.Topic, batch); err != nil {
			return fmt.Errorf("produce salvaged records: %w", err)
		}
		total += len(batch)
		m.SalvageAt = batch[len(batch)-1].Offset + 1
		batch, bytes = nil, 0
		return r.source.Update(m)
	}
	err := r.Store.ReadQuarantined(m.Partition, m.Identity, from, func(rec store.Record) error {
		rec.Key, rec.Value = append([]byte(nil), rec.Key...), append([]byte(nil), rec.Value...)
		batch = append(batch, rec)
		bytes += len(rec.Key) + len(rec.Value)
		if len(batch) >= salvageBatch || bytes >= salvageBatchBytes {
			return flush()
		}
		return ctx.Err()
	})
	if cluster.ReasonOf(err) == cluster.ReasonCorrupt {
		// ReadQuarantined skips corrupt data, so all readable records have been delivered.
		m.Damage, err = err.Error(), nil
	}
	if err == nil {
		err = flush()
	}
	if err != nil {
		return m, fmt.Errorf("salvage %s: %w", m.Partition, err)
	}
	m.Salvaged = true
	r.logOf(m.Partition, m.MoveID).Warn("records salvaged from a copy that a promotion left behind",
		zap.Uint64("from", uint64(from)), zap.Int("records", total))
	return m, r.source.Update(m)
}

// recordDamage scans the records to be salvaged, and journals in the marker whether any are unreadable. It runs before
// salvage starts, because an interrupted salvage resumes after its last batch and would miss earlier damage.
func (r *Reclaimer) recordDamage(ctx context.Context, m Marker, from cluster.Offset) (Marker, error) {
	err := r.Store.ReadQuarantined(m.Partition, m.Identity, from, func(store.Record) error { return ctx.Err() })
	if cluster.ReasonOf(err) == cluster.ReasonCorrupt {
		m.Damage = err.Error()
		return m, r.source.Update(m)
	}
	if err != nil {
		return m, fmt.Errorf("read the copy in quarantine: %w", err)
	}
	return m, nil
}

// salvageFrom returns the first offset where the copies may differ, or errUnknownPromotion if no record of a promotion
// shows that.
func (r *Reclaimer) salvageFrom(ctx context.Context, m Marker, o cluster.Outcome) (cluster.Offset, error) {
	if m.Resalvaged {
		return m.ResalvageFrom, nil
	}
	if o.PromotedLEO == 0 {
		return 0, errUnknownPromotion // the outcome comes from a restore, a lost owner or an operator
	}
	mine, err := r.Store.QuarantinedManifest(m.Partition, m.Identity)
	if cluster.ReasonOf(err) == cluster.ReasonCorrupt {
		r.logOf(m.Partition,
			m.MoveID).Warn("the copy in quarantine is damaged; everything that can be read is salvaged", zap.Error(err))
		return 0, nil
	}
	if err != nil {
		return 0, fmt.Errorf("describe the copy in quarantine: %w", err)
	}
	promoted, err := r.fetchPromotion(ctx, m, o.Destination)
	if err != nil {
		return 0, err
	}
	promoted.LEO = min(promoted.LEO, o.PromotedLEO)
	return firstDifference(mine, promoted), nil
}

var errUnknownPromotion = errors.New("the owner has no record of the promotion")

// fetchPromotion fetches the promoted owner's record of the files in its copy.
func (r *Reclaimer) fetchPromotion(ctx context.Context, m Marker, owner cluster.NodeID) (store.Manifest, error) {
	address, ok := r.address(owner)
	if !ok {
		// The node was removed from the cluster, so its record is unavailable.
		return store.Manifest{}, errUnknownPromotion
	}
	res, err := ask(ctx, &r.Node, r.connect(address), defaultCallTimeout, peer.Manifest,
		&nodev1.ManifestRequest{Move: moveRef(m.Partition, m.MoveID)})
	switch {
	case cluster.ReasonOf(err) == cluster.ReasonMoveMismatch:
		return store.Manifest{}, errUnknownPromotion
	case err != nil:
		return store.Manifest{}, fmt.Errorf("ask %s where the copies differ: %w", owner, err)
	}
	return manifestFromProto(res.GetManifest())
}

// Update journals a changed marker.
func (s *Source) Update(m Marker) error {
	s.remember(m)
	return s.saveMarker(m)
}

// undoneByRestore reports whether restored controllers, which never knew the marker's move, have confirmed the marked
// copy as the owner's. That happens if the destination reported its copy just before it learned of the flip.
func (r *Reclaimer) undoneByRestore(m Marker, a cluster.Assignment) bool {
	c, ok, err := r.copyOf(m)
	return err == nil && ok && c.Place == store.Active && a.Owner == r.ID && !a.Opened && a.Fresh == 0
}
