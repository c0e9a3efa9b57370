package directory

import (
	"fmt"

	"github.com/naradctl/naradctl-plane/internal/cluster"
	"github.com/naradctl/naradctl-plane/internal/cmdline"
	"github.com/naradctl/naradctl-plane/transfer/store"
)

func (s *Store) Rollback(p cluster.PartitionID, move cluster.MoveID) error {
	ps := s.locked(p)
	defer ps.opMu.Unlock()
	r, _ := ps.active()
	if r == nil || r.Identity != store.Identity(move) {
		switch {
		case ps.at(staged(move)) != nil:
			return nil
		case r != nil:
			return occupied(p, *r)
		}
		return cluster.NotFound("partition %s has no copy of move %d to roll back", p, move)
	}
	if r.Pending == nil {
		return cluster.Errorf(cluster.ReasonBlocked, "partition %s: the copy of move %d is not awaiting a flip",
			p, move)
	}
	// The copy must be closed as well as renamed, because Driver.Check may have left it loaded.
	if err := s.vacate(ps, staged(move), ps.stagedRecord(move)); err != nil {
		return fmt.Errorf("roll back partition %s: %w", p, err)
	}
	ps.view.Lock()
	defer ps.view.Unlock()
	delete(ps.view.staging, move)
	return nil
}

// vacate closes the active copy and moves it to another location, where it is listed with the record r.
func (s *Store) vacate(ps *partitionState, to copyLocation, r record) error {
	if err := s.lifecycle.closeLocked(ps); err != nil {
		return err
	}
	if err := rename(ps.activeDir(), s.root.dir(ps.p, to)); err != nil {
		return err
	}
	ps.relocate(activeLocation, to, &copyInfo{r, ps.at(activeLocation).bytes})
	return nil
}

func (s *Store) ConfirmFlip(p cluster.PartitionID, move cluster.MoveID) error {
	ps := s.locked(p)
	defer ps.opMu.Unlock()
	r, _ := ps.active()
	switch {
	case r == nil:
		return cluster.NotFound("partition %s has no copy of move %d to confirm", p, move)
	case r.Identity != store.Identity(move):
		return occupied(p, *r)
	case r.Pending == nil:
		return s.root.removeReservation(ps, move)
	}
	if !ps.awaitsBaseline() {
		s.auditor.recordBaseline(ps, *r, nil)
	}
	ps.lifecycle.forgetStart()
	adopted := s.opts.TopicAdopted(p)
	if err := ps.update(func(r *record) { r.Pending, r.Position, r.TopicAdopted = nil, 0, adopted }); err != nil {
		return fmt.Errorf("confirm flip of partition %s: %w", p, err)
	}
	return s.root.removeReservation(ps, move)
}

// DropStaging implements store.PartitionStore. Invariant I9: the caller has confirmed that the copy may be deleted.
func (s *Store) DropStaging(p cluster.PartitionID, move cluster.MoveID) error {
	return s.Delete(p, store.Staged, store.Identity(move))
}

func (s *Store) Quarantine(p cluster.PartitionID, id store.Identity) error {
	ps := s.locked(p)
	defer ps.opMu.Unlock()
	r, _ := ps.active()
	aside := copyLocation{store.Quarantined, id}
	there := ps.at(aside) != nil
	if r == nil || r.Identity != id {
		switch {
		case there:
			return nil
		case r != nil:
			return occupied(p, *r)
		}
		return cluster.NotFound("partition %s has no copy of identity %d", p, id)
	}
	if there {
		return cluster.Errorf(cluster.ReasonBlocked, "partition %s: a copy of identity %d is already quarantined",
			p, id)
	}
	if r.Released {
		return s.forget(ps, *r)
	}
	if s.integrity.originOf(ps, *r) == originStranger {
		return s.forgetStranger(ps, *r)
	}
	if err := s.vacate(ps, aside, *r); err != nil {
		return fmt.Errorf("quarantine partition %s: %w", p, err)
	}
	if c := ps.at(aside); c != nil {
		s.correctSize(ps, aside, c)
	}
	return nil
}

func (s *Store) ReadQuarantined(
	p cluster.PartitionID, id store.Identity, _ cluster.Offset, _ func(store.Record) error,
) error {
	return s.noRecords(p, id)
}

func (s *Store) QuarantinedManifest(p cluster.PartitionID, id store.Identity) (store.Manifest, error) {
	return store.Manifest{}, s.noRecords(p, id)
}

func (s *Store) noRecords(p cluster.PartitionID, id store.Identity) error {
	return cluster.Errorf(cluster.ReasonBlocked,
		"the copy of partition %s in %s cannot be read as records: it is kept, and %q shows how to recover it", p,
		s.root.dir(p, copyLocation{store.Quarantined, id}), cmdline.PartitionCopies.With("--from", s.opts.nodeName()))
}

// Delete implements store.PartitionStore. Invariant I9: the caller has confirmed that the copy with this identity may
// be deleted.
func (s *Store) Delete(p cluster.PartitionID, place store.Place, id store.Identity) error {
	ps := s.locked(p)
	defer ps.opMu.Unlock()
	where := locationOf(place, id)
	c := ps.at(where)
	ps.view.Lock()
	inUse := place == store.Staged && ps.view.staging[cluster.MoveID(id)]
	ps.view.Unlock()
	switch {
	case place < store.Active || place > store.Quarantined:
		return cluster.Invalid("place", "%d is not a place", place)
	case inUse:
		return cluster.Errorf(cluster.ReasonBlocked, "partition %s: the staging of move %d is in use", p, id)
	case c == nil:
		return nil
	case place == store.Active && c.Identity != id:
		return occupied(p, c.record)
	case place == store.Active && c.Released:
		return s.forget(ps, c.record)
	case place == store.Active && s.integrity.originOf(ps, c.record) == originStranger:
		return s.forgetStranger(ps, c.record)
	case ps.holdsStandby(where):
		if err := s.retireStandby(ps); err != nil {
			return fmt.Errorf("delete partition %s: %w", p, err)
		}
	case place == store.Active:
		if err := s.lifecycle.closeLocked(ps); err != nil {
			return fmt.Errorf("delete partition %s: %w", p, err)
		}
	}
	err := s.checkStillEmpty(ps, where, c)
	if err == nil {
		err = s.setAside(ps, where, c.record)
	}
	if err != nil {
		return fmt.Errorf("delete %s copy of partition %s: %w", place, p, err)
	}
	reservation := ps.reservation(cluster.MoveID(id))
	if reservation != nil && (place == store.Staged || c.Pending != nil) {
		if err = s.restorePath(ps, reservation); err == nil {
			err = s.unreserveUnit(ps, reservation)
		}
	} else {
		err = s.removeAdopted(c.record)
	}
	if err == nil {
		err = s.root.discard(s.root.dir(p, where), deletedCopy)
	}
	if err == nil {
		err = s.root.removeReservation(ps, cluster.MoveID(id))
	}
	if err != nil {
		return fmt.Errorf("delete %s copy of partition %s: %w", place, p, err)
	}
	ps.drop(where)
	return nil
}
