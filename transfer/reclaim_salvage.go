package transfer

import (
	"context"
	"errors"
	"fmt"

	"go.uber.org/zap"

	"github.com/naradctl/naradctl-plane/internal/cluster"
	nodev1 "github.com/naradctl/naradctl-plane/proto/naradnode/v1"
	"github.com/naradctl/naradctl-plane/transfer/store"
)

// salvageBatch and salvageBatchBytes limit one Produce call, in records and in bytes of keys and values.
const (
	salvageBatch      = 500
	salvageBatchBytes = 1 << 20
)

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
		return m, fmt.Errorf("salvage partition %s: %w", m.Partition, err)
	}
	m.Salvaged = true
	r.logOf(m.Partition, m.MoveID).Warn("records salvaged from a copy that a promotion left behind",
		zap.Uint64("from", uint64(from)), zap.Int("records", total))
	return m, r.source.Update(m)
}

// endSalvage ends a salvage that has restored nothing after a failed audit. The audit's marker stays, so the copy is
// reported as before, and an operator can have it salvaged again.
func (r *Reclaimer) endSalvage(ctx context.Context, m Marker, v MoveView) error {
	for _, failed := range r.source.MarkersOf(m.Partition) {
		if failed.Identity == m.Identity && failed.auditFailed() && !failed.NothingRestored {
			failed.NothingRestored = true
			if err := r.source.Update(failed); err != nil {
				return err
			}
		}
	}
	if v.Outcome != nil {
		if err := r.Control.ReportReclaimed(ctx, m.Partition, m.MoveID); err != nil {
			return fmt.Errorf("report the end of the salvage: %w", err)
		}
	}
	if !m.auditFailed() {
		return r.source.Forget(m)
	}
	m.Salvaged, m.Matched, m.NothingRestored = false, 0, true
	return r.source.Update(m)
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
