package directory

import (
	"cmp"
	"fmt"

	"github.com/naradctl/naradctl-plane/internal/cluster"
	"github.com/naradctl/naradctl-plane/transfer/store"
)

// A server that exits while it is frozen in memory restarts from its files, as after any crash. Its standby then has
// writes that the source lacks. The source records the loss and refuses to continue, and the destination keeps its
// copy.

const whyRescued = "This partition is not served here. naradctl-plane keeps this copy of a move, which may hold " +
	"writes that its source has lost; see `naradctl-plane cluster status`. Its files are in %s."

var _ store.Volatile = (*Store)(nil)

// FreezesInMemory implements store.Volatile.
func (s *Store) FreezesInMemory() bool { return s.freezesInMemory() }

// MayBeAdopted implements store.Volatile.
func (s *Store) MayBeAdopted(p cluster.PartitionID) bool {
	_, known := s.opts.Name(p)
	return !known || s.opts.TopicAdopted(p)
}

// Rescue implements store.Volatile.
func (s *Store) Rescue(p cluster.PartitionID, move cluster.MoveID, reason string) error {
	ps := s.locked(p)
	defer ps.opMu.Unlock()
	retained := copyLocation{store.Quarantined, store.Identity(move)}
	if r, _ := ps.active(); r != nil && r.Identity == retained.id {
		if err := ps.update(func(r *record) { r.Rescued = reason }); err != nil {
			return err
		}
		if err := s.lifecycle.closeLocked(ps); err != nil { // KeepStandby works on fenced files
			return err
		}
		if err := s.opts.hooks().KeepStandby(ps.partition(*r), ps.files(*r).away); err != nil {
			return err
		}
		return s.vacate(ps, retained, ps.current())
	}
	return s.rescueStaged(ps, move, reason)
}

// rescueStaged quarantines the staged copy of a move, if there is one. The caller holds ps.opMu.
func (s *Store) rescueStaged(ps *partitionState, move cluster.MoveID, reason string) error {
	name := ps.p.String() // the topic's ID stands for a name that is no longer known
	if ps.holdsStandby(staged(move)) {
		name = ps.standby.Load().Name
		if err := s.retireStandby(ps); err != nil {
			return err
		}
	}
	if ps.at(staged(move)) != nil {
		if err := s.quarantineStandby(ps, move, name, reason); err != nil {
			return err
		}
	}
	if ps.at(copyLocation{store.Quarantined, store.Identity(move)}) == nil {
		return nil
	}
	return s.root.removeReservation(ps, move)
}

// quarantineStandby turns staged files, such as those of a stopped standby, into a fenced, quarantined copy.
// lastName is used if the topic is gone.
func (s *Store) quarantineStandby(ps *partitionState, move cluster.MoveID, lastName, reason string) error {
	r, dir := ps.stagedRecord(move), s.root.dir(ps.p, staged(move))
	at := r.files(dir)
	c := ps.reservation(move)
	if c != nil && !exists(at.away) {
		return nil // the standby was left at its chosen path, to an operator
	}
	name, known := s.opts.Name(ps.p)
	if !known {
		name = cmp.Or(r.Name, lastName)
	}
	r.Name, r.Rescued, r.TopicAdopted = name, reason, s.MayBeAdopted(ps.p)
	retained := copyLocation{store.Quarantined, r.Identity}
	// A backup may have been restored at the chosen path.
	if c == nil || !c.displaced() && !c.holdsData() {
		if err := at.fence(fmt.Sprintf(whyRescued, r.files(s.root.dir(ps.p, retained)).away)); err != nil {
			return err
		}
	}
	if err := s.opts.hooks().KeepStandby(ps.partition(r), at.away); err != nil {
		return err
	}
	size, err := sizeOf(at.away)
	if err != nil {
		return err
	}
	if err := r.write(dir); err != nil {
		return err
	}
	if err := rename(dir, s.root.dir(ps.p, retained)); err != nil {
		return err
	}
	ps.relocate(staged(move), retained, &copyInfo{r, size})
	return nil
}
