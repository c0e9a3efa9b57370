package partitionlog

import (
	"fmt"

	"github.com/naradctl/naradctl-plane/internal/cluster"
	"github.com/naradctl/naradctl-plane/transfer/store"
)

// Rollback implements store.PartitionStore.
func (s *Store) Rollback(p cluster.PartitionID, move cluster.MoveID) error {
	sl := s.locked(p)
	defer sl.structure.Unlock()
	to := s.stagingDir(p, move)
	m := sl.view.active
	if m == nil || m.identity != store.Identity(move) {
		if sl.view.staged[move] != nil {
			return s.syncParents(to, s.activeDir(p))
		}
		if m != nil {
			return occupied(p, m)
		}
		return cluster.NotFound("partition %s has no copy of move %d to roll back", p, move)
	}
	if m.pending == nil {
		return cluster.Errorf(cluster.ReasonBlocked, "partition %s: the copy of move %d does not wait for a flip",
			p, move)
	}
	if sl.view.staged[move] != nil {
		return cluster.Errorf(cluster.ReasonBlocked, "partition %s: move %d is staged and installed", p, move)
	}
	if err := s.moveActive(sl, to, func() { sl.view.staged[move] = m.unmarked() }); err != nil {
		return fmt.Errorf("roll back partition %s: %w", p, err)
	}
	return nil
}

// moveActive renames the closed active copy to the path to, and calls arrived under the view lock to register it there.
// The caller holds the structure lock.
func (s *Store) moveActive(sl *slot, to string, arrived func()) error {
	sl.finalized = nil
	moved, err := s.move(s.activeDir(sl.p), to)
	if moved {
		sl.view.Lock()
		defer sl.view.Unlock()
		sl.view.active = nil
		arrived()
	}
	return err
}

// ConfirmFlip implements store.PartitionStore.
func (s *Store) ConfirmFlip(p cluster.PartitionID, move cluster.MoveID) error {
	sl := s.locked(p)
	defer sl.structure.Unlock()
	m := sl.view.active
	switch {
	case m == nil:
		return cluster.NotFound("partition %s has no copy of move %d to confirm", p, move)
	case m.identity != store.Identity(move):
		return occupied(p, m)
	case m.pending == nil:
		return nil
	}
	if err := removePending(s.fs, s.activeDir(p), *m.pending); err != nil {
		return fmt.Errorf("confirm flip of partition %s: %w", p, err)
	}
	sl.witness.confirmed = move
	sl.view.Lock()
	defer sl.view.Unlock()
	sl.view.active = m.unmarked()
	return nil
}

// DropStaging implements store.PartitionStore. Invariant I9: the caller has confirmed that the copy may be deleted.
func (s *Store) DropStaging(p cluster.PartitionID, move cluster.MoveID) error {
	return s.Delete(p, store.Staged, store.Identity(move))
}

// Quarantine implements store.PartitionStore.
func (s *Store) Quarantine(p cluster.PartitionID, id store.Identity) error {
	sl := s.locked(p)
	defer sl.structure.Unlock()
	to := s.quarantineDir(p, id)
	m, there := sl.view.active, sl.view.quarantined[id] != nil
	if m == nil || m.identity != id {
		if there {
			return s.syncParents(to, s.activeDir(p))
		}
		if m != nil {
			return occupied(p, m)
		}
		return cluster.NotFound("partition %s has no copy of identity %d", p, id)
	}
	if there {
		return cluster.Errorf(cluster.ReasonBlocked, "partition %s: a copy of identity %d is already quarantined",
			p, id)
	}
	if err := s.closeLocked(sl); err != nil {
		return fmt.Errorf("quarantine partition %s: %w", p, err)
	}
	if err := s.moveActive(sl, to, func() { sl.view.quarantined[id] = m.unmarked() }); err != nil {
		return fmt.Errorf("quarantine partition %s: %w", p, err)
	}
	return nil
}

// Delete implements store.PartitionStore. Invariant I9: the caller has confirmed that the copy with this identity may
// be deleted.
func (s *Store) Delete(p cluster.PartitionID, place store.Place, id store.Identity) error {
	sl := s.locked(p)
	defer sl.structure.Unlock()
	m, dir, forget := sl.view.active, s.activeDir(p), func() { sl.view.active = nil }
	switch place {
	case store.Active:
	case store.Staged:
		move := cluster.MoveID(id)
		m, dir, forget = sl.view.staged[move], s.stagingDir(p, move), func() { delete(sl.view.staged, move) }
		if sl.isStaging(move) {
			return cluster.Errorf(cluster.ReasonBlocked, "partition %s: the staging of move %d is in use", p, move)
		}
	case store.Quarantined:
		m, dir, forget = sl.view.quarantined[id], s.quarantineDir(p, id), func() { delete(sl.view.quarantined, id) }
	default:
		return cluster.Invalid("place", "%d is not a place", place)
	}
	if m == nil {
		return s.syncParents(dir)
	}
	if m.identity != id {
		return occupied(p, m)
	}
	if place == store.Active {
		if err := s.closeLocked(sl); err != nil {
			return fmt.Errorf("delete partition %s: %w", p, err)
		}
		sl.finalized = nil
	}
	removed, err := s.remove(dir, deletedCopy)
	if removed {
		sl.view.Lock()
		forget()
		sl.view.Unlock()
	}
	if err != nil {
		return fmt.Errorf("delete %s copy of partition %s: %w", place, p, err)
	}
	return nil
}
