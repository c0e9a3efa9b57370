package partitionlog

import (
	"fmt"

	"github.com/naradctl/naradctl-plane/internal/cluster"
	"github.com/naradctl/naradctl-plane/transfer/store"
)

// Rollback implements store.PartitionStore.
func (s *Store) Rollback(p cluster.PartitionID, move cluster.MoveID) error {
	ps := s.locked(p)
	defer ps.opMu.Unlock()
	to := s.stagingDir(p, move)
	m := ps.view.active
	if m == nil || m.identity != store.Identity(move) {
		if ps.view.staged[move] != nil {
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
	if ps.view.staged[move] != nil {
		return cluster.Errorf(cluster.ReasonBlocked, "partition %s: move %d is staged and installed", p, move)
	}
	if err := s.moveActive(ps, to, func() { ps.view.staged[move] = m.unmarked() }); err != nil {
		return fmt.Errorf("roll back partition %s: %w", p, err)
	}
	return nil
}

// moveActive renames the closed active copy to the path to, and calls arrived under the view lock to register it there.
// The caller holds opMu.
func (s *Store) moveActive(ps *partitionState, to string, arrived func()) error {
	ps.finalized = nil
	moved, err := s.move(s.activeDir(ps.p), to)
	if moved {
		ps.view.Lock()
		defer ps.view.Unlock()
		ps.view.active = nil
		arrived()
	}
	return err
}

// ConfirmFlip implements store.PartitionStore.
func (s *Store) ConfirmFlip(p cluster.PartitionID, move cluster.MoveID) error {
	ps := s.locked(p)
	defer ps.opMu.Unlock()
	m := ps.view.active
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
	ps.snapshots.confirmed = move
	ps.view.Lock()
	defer ps.view.Unlock()
	ps.view.active = m.unmarked()
	return nil
}

// DropStaging implements store.PartitionStore. Invariant I9: the caller has confirmed that the copy may be deleted.
func (s *Store) DropStaging(p cluster.PartitionID, move cluster.MoveID) error {
	return s.Delete(p, store.Staged, store.Identity(move))
}

// Quarantine implements store.PartitionStore.
func (s *Store) Quarantine(p cluster.PartitionID, id store.Identity) error {
	ps := s.locked(p)
	defer ps.opMu.Unlock()
	to := s.quarantineDir(p, id)
	m, there := ps.view.active, ps.view.quarantined[id] != nil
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
	if err := s.closeLocked(ps); err != nil {
		return fmt.Errorf("quarantine partition %s: %w", p, err)
	}
	if err := s.moveActive(ps, to, func() { ps.view.quarantined[id] = m.unmarked() }); err != nil {
		return fmt.Errorf("quarantine partition %s: %w", p, err)
	}
	return nil
}

// Delete implements store.PartitionStore. Invariant I9: the caller has confirmed that the copy with this identity may
// be deleted.
func (s *Store) Delete(p cluster.PartitionID, place store.Place, id store.Identity) error {
	ps := s.locked(p)
	defer ps.opMu.Unlock()
	m, dir, forget := ps.view.active, s.activeDir(p), func() { ps.view.active = nil }
	switch place {
	case store.Active:
	case store.Staged:
		move := cluster.MoveID(id)
		m, dir, forget = ps.view.staged[move], s.stagingDir(p, move), func() { delete(ps.view.staged, move) }
		if ps.isStaging(move) {
			return cluster.Errorf(cluster.ReasonBlocked, "partition %s: the staging of move %d is in use", p, move)
		}
	case store.Quarantined:
		m, dir, forget = ps.view.quarantined[id], s.quarantineDir(p, id), func() { delete(ps.view.quarantined, id) }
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
		if err := s.closeLocked(ps); err != nil {
			return fmt.Errorf("delete partition %s: %w", p, err)
		}
		ps.finalized = nil
	}
	removed, err := s.remove(dir, deletedCopy)
	if removed {
		ps.view.Lock()
		forget()
		ps.view.Unlock()
	}
	if err != nil {
		return fmt.Errorf("delete %s copy of partition %s: %w", place, p, err)
	}
	return nil
}
