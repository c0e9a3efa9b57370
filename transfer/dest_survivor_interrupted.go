package transfer

import (
	"context"
	"errors"
	"time"

	"go.uber.org/zap"

	"github.com/naradctl/naradctl-plane/internal/cluster"
	"github.com/naradctl/naradctl-plane/internal/copies"
	"github.com/naradctl/naradctl-plane/internal/destroy"
	"github.com/naradctl/naradctl-plane/transfer/move"
	"github.com/naradctl/naradctl-plane/transfer/store"
)

// The planner cancels a move whose destination is down or cut off. Such a move is likely to be repeated, so the staged
// copy is parked for a while, and the next move to this node continues from that copy.

const (
	// maxParking caps the move's running time, which parkStaged uses as the time to wait.
	maxParking = 24 * time.Hour
	// outageWindow is how long after an outage the end of a move is attributed to it.
	outageWindow = time.Minute
)

// NoteOutage tells the running moves that this node has no lease, in which case the planner may cancel them.
func (m *Mover) NoteOutage() {
	for _, r := range m.running() {
		r.survivor.noteOutage()
	}
}

func (s *survivor) noteOutage() { s.outageUntil.Store(int64(s.m.cfg.Runtime.Now() + outageWindow)) }

// noteOwnRecord calls NoteOutage if this node's record shows an outage. old is the previous record.
func (m *Mover) noteOwnRecord(old, now cluster.Node) {
	if now.Status == cluster.NodeDead || old.ID != "" && old.Incarnation != now.Incarnation {
		m.NoteOutage()
	}
}

// successor returns the move of p to this node that starts when the running one ends, or zero.
func (m *Mover) successor(p cluster.PartitionID) cluster.MoveID {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.mu.next[p].MoveID
}

// HoldsStaged reports whether c is the staged copy of an interrupted move, and waits for the next move.
func (m *Mover) HoldsStaged(c store.Copy) bool {
	m.mu.Lock()
	defer m.mu.Unlock()
	r := m.mu.runs[c.Partition]
	return c.Place == store.Staged && r != nil && store.Identity(r.move) == c.Identity && r.survivor.parked.Load()
}

// parkStaged delays the end of a move that was cancelled during an outage of this node, until the next move can take
// its copy. It waits for as long as the move had run, which estimates the cost of repeating it, and at least for
// reclaim_after. The copy is judged afterwards.
func (s *survivor) parkStaged(ctx context.Context, st move.State) error {
	now := s.m.cfg.Runtime.Now
	if s.parkedAt == 0 {
		s.parkedAt = now()
	}
	if s.parkedAt >= time.Duration(s.outageUntil.Load()) || st.Stats.Warm {
		return nil
	}
	if c, _, err := s.findStaged(); err != nil || c.Bytes == 0 {
		return err
	}
	ran, shortages := min(s.parkedAt-st.StartedAt, maxParking), s.m.shortages.Load()
	defer s.parked.Store(false)
	for s.m.successor(s.p) == 0 && s.m.shortages.Load() == shortages && s.m.canSpareSpace(s.p) {
		left := s.parkedAt + max(ran, s.m.settings().ReclaimAfter) - now()
		if left <= 0 {
			break
		}
		v, err := s.m.cfg.readMove(ctx, s.p, s.move)
		if err != nil {
			return err
		}
		if !s.mayBeRepeated(v) {
			break
		}
		s.parked.Store(true)
		if err := sleep(ctx, s.m.cfg.Runtime, min(left, pollAfter)); err != nil {
			return err
		}
	}
	s.outageUntil.Store(0)
	return nil
}

// mayBeRepeated reports whether the move's source still serves the partition. Otherwise the staged copy may be the last
// copy, and must be judged immediately.
func (s *survivor) mayBeRepeated(v MoveView) bool {
	a := v.Assignment
	return a != nil && a.Owner == s.sourceID && !a.Unconfirmed && !a.BrokeAfter(s.move) && !v.OwnerDamaged &&
		v.Owner != nil && v.Owner.Status == cluster.NodeAlive
}

// canSpareSpace reports whether this node may keep a staged copy of p that no move needs yet.
func (m *Mover) canSpareSpace(p cluster.PartitionID) bool {
	m.mu.Lock()
	leaving := m.mu.nodes[m.cfg.ID].Decommissioning()
	m.mu.Unlock()
	disks := m.holder.Disks
	return !leaving && (disks == nil || !disks.AboveHighMark(p))
}

// passOn gives the staged copy of an ended move to the next move, if there is one, and reports success. A copy that is
// not passed on is deleted, so a failure costs only time.
func (s *survivor) passOn(ctx context.Context, permit copies.Permit) bool {
	next, st := s.m.successor(s.p), s.snapshot.Load()
	if c, _ := permit.Copy(); next == 0 || c.Bytes == 0 || !st.Reached || st.Stats.Warm {
		return false
	}
	err := s.checkAllCompared(ctx, st.ReadHWM)
	if err == nil {
		err = destroy.Consume(s.m.cfg.Store, permit, next)
	}
	switch {
	case err == nil:
		s.log.Info("staged copy passed to the next move", zap.Uint64("next_move_id", uint64(next)))
	case !errors.Is(err, errors.ErrUnsupported):
		s.log.Warn("the next move cannot use the staged copy", zap.Error(err))
	}
	return err == nil
}

// checkAllCompared refuses a staged log with records that were never acknowledged. The source may have dropped them
// (I3), and the next move would take that for a loss.
func (s *survivor) checkAllCompared(ctx context.Context, hwm cluster.Offset) error {
	st, err := s.m.cfg.storeOf(s.p)
	if st.LogKeeper == nil {
		return err
	}
	hidden := cluster.OffsetRange{From: hwm, To: allRecords.To}
	return st.LogKeeper.ScanCopy(ctx, s.p, store.Identity(s.move), hidden, func(store.Record) error {
		return errors.ErrUnsupported
	})
}
