package directory

import (
	"go.uber.org/zap"

	"github.com/naradctl/naradctl-plane/internal/cluster"
	"github.com/naradctl/naradctl-plane/internal/extension"
)

// An operator's move may copy the files of a service that is down. It is an ordinary file move, except that the
// driver's checks read the files. The agent keeps trying to start the service until the freeze.
//
// Invariant I9: only a move that began while the service was down qualifies. The destination of an earlier one may hold
// newer data than the files.

var _ extension.DownSource = (*Store)(nil)

// IsDown implements extension.DownSource.
func (s *Store) IsDown(p cluster.PartitionID) bool {
	ps := s.partitions.find(p)
	return s.opts.Starts && ps != nil && ps.awaitingStart() != nil
}

// stopped is like awaitingStart, but returns nil if the service runs although the copy cannot be opened, as when the
// service rejects the driver's login. The caller holds ps.opMu.
func (lc *lifecycle) stopped(ps *partitionState) *record {
	r := ps.awaitingStart()
	if r == nil || lc.supervisor.serverRuns(ps.files(*r).data) {
		return nil
	}
	return r
}

// checkMovableDown returns why the files of a service that is down must not move. The caller holds ps.opMu.
func (lc *lifecycle) checkMovableDown(ps *partitionState) error {
	if err := lc.integrity.relyOn(lc.life, ps, toMoveDown, 0); err != nil {
		return err
	}
	return lc.relocations.checkNotRelocated(ps, ps.current())
}

// AdmitDown implements extension.DownSource.
func (s *Store) AdmitDown(p cluster.PartitionID, move cluster.MoveID) error {
	ps := s.locked(p)
	changed, err := s.lifecycle.admitDown(ps, move)
	ps.opMu.Unlock()
	if changed {
		s.opts.Ended(p, true)
	}
	return err
}

// AdmitStranded implements extension.DownSource.
func (s *Store) AdmitStranded(p cluster.PartitionID, move cluster.MoveID) error {
	ps := s.locked(p)
	defer ps.opMu.Unlock()
	r, _ := ps.active()
	if r == nil || r.Stranded == nil || r.DownMove == move {
		return nil
	}
	return ps.update(func(r *record) { r.DownMove = move })
}

// admitDown lets a move copy the files of a stopped service, unless the move began while the service ran. changed means
// that a failed open or thaw now counts as an exit, which the caller must report to the agent.
func (lc *lifecycle) admitDown(ps *partitionState, move cluster.MoveID) (changed bool, err error) {
	r := lc.stopped(ps)
	if r == nil || move <= r.LastMove && !r.movesWhileDown(move) {
		return false, nil
	}
	if r.DownMove != move {
		if err := lc.checkMovableDown(ps); err != nil {
			return false, err
		}
		if err := ps.update(func(r *record) { r.DownMove = move }); err != nil {
			return false, err
		}
		lc.log.Info("moving the files of a service that is down", zap.String("partition", r.Name))
	}
	if ps.view.state == stateExited {
		return false, nil
	}
	if err := lc.thawStopped(ps, *r); err != nil {
		return false, err
	}
	ps.finish(&ps.view.thaw, nil)
	ps.transition(onExit, nil)
	return true, nil
}

// movesWhileDown reports whether a move may copy the files while the service is down.
func (r record) movesWhileDown(move cluster.MoveID) bool {
	return move != 0 && r.DownMove == move && r.Replicating != move
}
