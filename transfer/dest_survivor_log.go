package transfer

import (
	"context"
	"errors"
	"fmt"
	"math"
	"time"

	"go.uber.org/zap"

	"github.com/naradctl/naradctl-plane/internal/cluster"
	"github.com/naradctl/naradctl-plane/internal/copies"
	"github.com/naradctl/naradctl-plane/transfer/store"
)

// If the source loses records, the staged log may be their last copy. Staged records are therefore compared with the
// owner's before a deletion. The whole log is compared when the move has ended, and a single segment when the source's
// manifest no longer matches that segment.

// expiryMargin is how far the owner's clock may be ahead without a clock_skew problem. Staged records that expire
// within it are not missed.
const expiryMargin = time.Minute

var (
	errSourceLacksRecords = errors.New("the source lacks records that were already copied")

	// allRecords is the range of a whole log.
	allRecords = cluster.OffsetRange{To: math.MaxInt64}
)

// compareStaged asks an owner whether it has the staged records in a range that were acknowledged and have not expired.
func (s *survivor) compareStaged(
	ctx context.Context, owner *cluster.Node, records cluster.OffsetRange,
) (copies.Answer, error) {
	n := &s.m.cfg.Node
	st, err := n.storeOf(s.p)
	if err != nil {
		return copies.Silent, err
	}
	unexpired, err := n.retains(s.m.cfg.Topic, s.p, expiryMargin)
	if err != nil {
		return copies.Silent, err
	}
	if moved := s.snapshot.Load(); moved.Reached {
		records.To = min(records.To, moved.ReadHWM) // Invariant I3: the source may drop its hidden tail
	}
	match := matcher{n: n, owner: owner, p: s.p, unexpired: unexpired}
	err = st.LogKeeper.ScanCopy(ctx, s.p, store.Identity(s.move), records, func(rec store.Record) error {
		if unexpired != nil && !unexpired(rec) {
			return nil
		}
		return match.add(ctx, rec)
	})
	if err == nil {
		err = match.flush(ctx)
	}
	if errors.Is(err, errCannotMatch) {
		err = n.confirmOwner(ctx, owner, s.p)
	}
	switch {
	case errors.Is(err, errDiffers):
		return copies.Lost, nil
	case err != nil:
		return copies.Silent, err
	}
	return copies.Intact, nil
}

// checkRedundant returns nil if a staged file may be shortened or removed. If the source has lost some of its records,
// the staged copy is quarantined, and the next attempt begins a new one.
//
// Invariant I9: a source whose disk was rolled back, or whose repair has given records up, would otherwise overwrite
// their last copy.
func (r *run) checkRedundant(ctx context.Context, name string) error {
	st := r.abilities().LogKeeper
	if st == nil {
		return nil
	}
	if lost, err := r.survivor.sourceHasLost(ctx, r.files.staging, name); !lost {
		return err
	}
	if err := r.release(); err != nil {
		return err
	}
	r.forgetStaged()
	if err := st.QuarantineStaged(ctx, r.p, r.move, true); err != nil {
		return fmt.Errorf("keep the copy, because %v: %w", errSourceLacksRecords, err)
	}
	r.log.Error("the move's copy may be the last one, so it is kept", zap.Error(errSourceLacksRecords))
	return fmt.Errorf("%w, so that copy is kept and the move begins again", errSourceLacksRecords)
}

// sourceHasLost reports whether the source has lost acknowledged, unexpired records of a staged segment.
func (s *survivor) sourceHasLost(ctx context.Context, staging store.Staging, name string) (bool, error) {
	f, _ := staging.File(name)
	unexpired, err := s.m.cfg.retains(s.m.cfg.Topic, s.p, expiryMargin)
	if err != nil || f.Size == 0 || unexpired != nil && !unexpired(store.Record{Time: f.LastRecordTime}) {
		return false, err
	}
	records := cluster.OffsetRange{From: f.BaseOffset, To: allRecords.To}
	for _, other := range staging.Files() {
		if other.BaseOffset > f.BaseOffset {
			records.To = min(records.To, other.BaseOffset)
		}
	}
	address, err := s.link.sourceAddress()
	if err != nil {
		return false, err
	}
	answer, err := s.compareConfirmed(ctx, &cluster.Node{ID: s.sourceID, Address: address}, records)
	return answer == copies.Lost, err
}

// compareConfirmed is compareStaged, but repeats a negative result once this node has had time to learn of a shorter
// retention.
func (s *survivor) compareConfirmed(
	ctx context.Context, owner *cluster.Node, records cluster.OffsetRange,
) (copies.Answer, error) {
	answer, err := s.compareStaged(ctx, owner, records)
	if answer != copies.Lost {
		return answer, err
	}
	if err := sleep(ctx, s.m.cfg.Runtime, retentionLag); err != nil {
		return copies.Silent, err
	}
	return s.compareStaged(ctx, owner, records)
}
