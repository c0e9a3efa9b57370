package directory

import (
	"github.com/naradctl/naradctl-plane/internal/cluster"
	"github.com/naradctl/naradctl-plane/transfer/store"
)

// An operator may replace a partition with the staged copy of a move whose source is lost. The replacement ends the
// move, which quarantines the copy. The new copy therefore adopts the files at their path in the quarantine.

// stagedAt returns the move whose staged files are at dir, or were there until their quarantine. Zero means none.
func (ps *partitionState) stagedAt(dir string) cluster.MoveID {
	for where := range ps.snapshot() {
		move := cluster.MoveID(where.id)
		if at := filesIn(ps.root.dir(ps.p, staged(move))); move != 0 && (dir == at.data || dir == at.away) {
			return move
		}
	}
	return 0
}

// checkNotStagedByOther refuses the staged copy of another partition, which that partition's move renames or deletes.
func (s *Store) checkNotStagedByOther(partition, dir string) error {
	own := s.stateNamed(partition)
	for _, ps := range s.nodePartitions() {
		if move := ps.stagedAt(dir); move != 0 && ps != own {
			return blocked("%s belongs to move %d, which is not a move of %s", dir, move, partition)
		}
	}
	return nil
}

// chooseStaged keeps the move that is staging at dir, if any, from continuing. Invariant I5: the driver's check may
// change files that the move has already verified.
func (s *Store) chooseStaged(partition, dir string) {
	if ps := s.stateNamed(partition); ps != nil {
		if move := ps.stagedAt(dir); move != 0 {
			ps.chosenMove.Store(uint64(move))
		}
	}
}

// followStaged returns dir, unless dir is the path of a staged copy. Such a copy is quarantined, and the result is the
// new path of its files. The caller holds ps.opMu.
func (s *Store) followStaged(ps *partitionState, dir string) (string, error) {
	move := ps.stagedAt(dir)
	if move == 0 {
		return dir, nil
	}
	ps.view.Lock()
	inUse := ps.view.staging[move]
	ps.view.Unlock()
	if inUse {
		return "", blocked("move %d has not released %s yet", move, dir)
	}
	err := s.rescueStaged(ps, move, "it was chosen to replace its partition")
	return filesIn(s.root.dir(ps.p, copyLocation{store.Quarantined, store.Identity(move)})).away, err
}
