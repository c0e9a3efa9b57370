package directory

import (
	"fmt"

	"github.com/naradctl/naradctl-plane/internal/cluster"
	"github.com/naradctl/naradctl-plane/internal/cmdline"
	"github.com/naradctl/naradctl-plane/transfer/store"
)

func (s *Store) Rollback(p cluster.PartitionID, move cluster.MoveID) error {
	sl := s.locked(p)
	defer sl.structure.Unlock()
	r, _ := sl.active()
	if r == nil || r.Identity != store.Identity(move) {
		switch {
		case sl.at(staged(move)) != nil:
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
	if err := s.vacate(sl, staged(move), sl.stagedRecord(move)); err != nil {
		return fmt.Errorf("roll back partition %s: %w", p, err)
	}
	sl.view.Lock()
	defer sl.view.Unlock()
	delete(sl.view.staging, move)
	return nil
}

// vacate closes the active copy and moves it to another spot, where it is listed with the record r.
func (s *Store) vacate(sl *slot, to spot, r record) error {
	if err := s.lifecycle.closeLocked(sl); err != nil {
		return err
	}
	if err := rename(sl.activeDir(), s.root.dir(sl.p, to)); err != nil {
		return err
	}
	sl.relocate(activeSpot, to, &copyInfo{r, sl.at(activeSpot).bytes})
	return nil
}

func (s *Store) ConfirmFlip(p cluster.PartitionID, move cluster.MoveID) error {
	sl := s.locked(p)
	defer sl.structure.Unlock()
	r, _ := sl.active()
	switch {
	case r == nil:
		return cluster.NotFound("partition %s has no copy of move %d to confirm", p, move)
	case r.Identity != store.Identity(move):
		return occupied(p, *r)
	case r.Pending == nil:
		return s.root.removeBooking(sl, move)
	}
	if !sl.awaitsBaseline() {
		s.auditor.recordBaseline(sl, *r, nil)
	}
	sl.lifecycle.forgetStart()
	adopted := s.opts.TopicAdopted(p)
	if err := sl.update(func(r *record) { r.Pending, r.Position, r.TopicAdopted = nil, 0, adopted }); err != nil {
		return fmt.Errorf("confirm flip of partition %s: %w", p, err)
	}
	return s.root.removeBooking(sl, move)
}

// DropStaging implements store.PartitionStore. Invariant I9: the caller has confirmed that the copy may be deleted.
func (s *Store) DropStaging(p cluster.PartitionID, move cluster.MoveID) error {
	return s.Delete(p, store.Staged, store.Identity(move))
}

func (s *Store) Quarantine(p cluster.PartitionID, id store.Identity) error {
	sl := s.locked(p)
	defer sl.structure.Unlock()
	r, _ := sl.active()
	aside := spot{store.Quarantined, id}
	there := sl.at(aside) != nil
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
		return s.forget(sl, *r)
	}
	if err := s.vacate(sl, aside, *r); err != nil {
		return fmt.Errorf("quarantine partition %s: %w", p, err)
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
		s.root.dir(p, spot{store.Quarantined, id}), cmdline.PartitionCopies.With("--from", s.opts.nodeName()))
}

// Delete implements store.PartitionStore. Invariant I9: the caller has confirmed that the copy with this identity may
// be deleted.
func (s *Store) Delete(p cluster.PartitionID, place store.Place, id store.Identity) error {
	sl := s.locked(p)
	defer sl.structure.Unlock()
	where := spotOf(place, id)
	c := sl.at(where)
	sl.view.Lock()
	inUse := place == store.Staged && sl.view.staging[cluster.MoveID(id)]
	sl.view.Unlock()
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
		return s.forget(sl, c.record)
	case sl.holdsStandby(where):
		if err := s.retireStandby(sl); err != nil {
			return fmt.Errorf("delete partition %s: %w", p, err)
		}
	case place == store.Active:
		if err := s.lifecycle.closeLocked(sl); err != nil {
			return fmt.Errorf("delete partition %s: %w", p, err)
		}
	}
	err := s.setAside(sl, where, c.record)
	if err != nil {
		return fmt.Errorf("delete %s copy of partition %s: %w", place, p, err)
	}
	if booking := sl.booking(cluster.MoveID(id)); booking != nil && (place == store.Staged || c.Pending != nil) {
		if err = s.restorePath(sl, booking); err == nil {
			err = s.unreserveUnit(sl, booking)
		}
	} else {
		err = s.removeAdopted(c.record)
	}
	if err == nil {
		err = s.root.discard(s.root.dir(p, where), deletedCopy)
	}
	if err == nil {
		err = s.root.removeBooking(sl, cluster.MoveID(id))
	}
	if err != nil {
		return fmt.Errorf("delete %s copy of partition %s: %w", place, p, err)
	}
	sl.drop(where)
	return nil
}
