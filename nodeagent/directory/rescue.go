package directory

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/naradctl/naradctl-plane/internal/backoff"
	"github.com/naradctl/naradctl-plane/internal/cluster"
	"github.com/naradctl/naradctl-plane/internal/cmdline"
	"github.com/naradctl/naradctl-plane/transfer/store"
)

// A server that exits while it is frozen in memory restarts from its files, as after any crash. Its standby then has
// writes that the source lacks. The source records the loss and refuses to continue, and the destination keeps its
// copy.

const whyRescued = "This partition is not served here. naradctl-plane keeps this copy of a move, which may hold " +
	"writes that its source has lost; see `naradctl-plane cluster status`. Its files are in %s."

var _ store.Volatile = (*Store)(nil)

// FreezesInMemory implements store.Volatile.
func (s *Store) FreezesInMemory() bool { return s.opts.extras().Pauses != nil }

// MayBeAdopted implements store.Volatile.
func (s *Store) MayBeAdopted(p cluster.PartitionID) bool {
	_, known := s.opts.Name(p)
	return !known || s.opts.TopicAdopted(p)
}

// noteLostWrites updates the record of a frozen copy whose service has just been opened again.
func (s *Store) noteLostWrites(sl *slot, r record) error {
	if !s.FreezesInMemory() || !r.Frozen || r.Replicating == 0 {
		return nil
	}
	lost, err := s.opts.extras().Pauses.LostWrites(sl.partition(r))
	if lost && err == nil {
		sl.updateLater(func(r *record) { r.LostWrites = r.Replicating }) // synced with the end of the freeze
	}
	return err
}

// checkNoLostWrites blocks a move in whose freeze the source has lost writes. Invariant I9: the next attempt would
// overwrite the standby.
func (r record) checkNoLostWrites(move cluster.MoveID) error {
	if move == 0 || r.LostWrites != move {
		return nil
	}
	return needsCancel("the server exited during the freeze and restarted from its files, so the destination's copy "+
		"may have writes that the server lacks (to end the move and keep that copy: %s)",
		cmdline.MoveCancel.With(r.Name))
}

// answerPatience is how long LostWrites waits for the thaw or the cleanup that follows the end of a move. The
// destination would ask again only after several seconds, during which it starts no other move of the partition.
const answerPatience = 2 * time.Second

// LostWrites implements store.Volatile.
func (s *Store) LostWrites(p cluster.PartitionID, move cluster.MoveID) (bool, error) {
	for end := time.Now().Add(answerPatience); ; {
		lost, err := s.lostWrites(s.slot(p), move)
		if cluster.ReasonOf(err) != cluster.ReasonBlocked || time.Now().After(end) ||
			!backoff.Sleep(s.life, answerPatience/100) {
			return lost, err
		}
	}
}

// lostWrites is one attempt of LostWrites. Only the latest loss is recorded, so it counts for earlier moves too.
func (s *Store) lostWrites(sl *slot, move cluster.MoveID) (bool, error) {
	if !sl.structure.TryLock() { // a start or a stop may take minutes
		return false, blocked("partition %s is busy", sl.p)
	}
	defer sl.structure.Unlock()
	s.checkFiles(sl)
	r, _ := sl.active()
	switch {
	case r == nil && sl.startError != nil: // closed since, as when its topic is deleted
		return false, unusable(sl.startError)
	case r != nil && cluster.MoveID(r.Identity) > move && r.Replaced >= move: // inherited from an earlier owner
		return true, nil
	case r != nil && cluster.MoveID(r.Identity) > move && !s.sameFiles(sl, *r): // its disk may yet be mounted
		return false, unusable(errors.New("its directory holds other files"))
	case r == nil || cluster.MoveID(r.Identity) >= move:
		return false, cluster.NotFound("the copy of partition %s that move %d read is gone", sl.p, move)
	case r.Frozen && r.Replicating == move && s.FreezesInMemory():
		return false, blocked("%v", stillFrozen(*r))
	case r.LostWrites >= move, r.Frozen && r.Replaced >= move: // a later move may have taken the copy away
		return true, nil
	}
	if err := s.checkOriginal(sl, *r); err != nil {
		return false, err
	}
	return !s.supersedesCopyOf(sl, *r, move), nil
}

// checkOriginal returns nil if the active copy is served. Invariant I9: the record proves nothing, because the files
// may be on another disk, and only a running service shows that they are usable. The caller holds sl.structure.
func (s *Store) checkOriginal(sl *slot, r record) error {
	if r.Released || r.Stranded != nil {
		return nil // the agent does not run these services
	}
	dir := sl.files(r).current()
	empty, err := holdsNoData(dir)
	if empty && s.opts.Starts && s.replicates() { // a built-in driver always keeps its state there
		err = fmt.Errorf("%s is empty", dir)
	}
	if err = cmp.Or(err, sl.lostFiles); err != nil {
		return unusable(err)
	}
	ctx, cancel := context.WithTimeout(s.life, probeTimeout)
	defer cancel()
	if err = errNotServing; sl.serving() != nil {
		err = cmp.Or(s.supervisor.checkStillRuns(ctx, sl, r), s.checkNotRestoring(sl, r))
	}
	switch {
	case err == nil:
		return nil
	case sl.startError != nil:
		return unusable(sl.startError)
	case sl.service.exits > 1:
		return unusable(err)
	}
	return blocked("%s is not served: %v", r.Name, err)
}

func unusable(cause error) error {
	return cluster.Errorf(cluster.ReasonCorrupt, "the original is missing or does not start: %v", cause)
}

// Rescue implements store.Volatile.
func (s *Store) Rescue(p cluster.PartitionID, move cluster.MoveID, reason string) error {
	sl := s.locked(p)
	defer sl.structure.Unlock()
	retained := spot{store.Quarantined, store.Identity(move)}
	if r, _ := sl.active(); r != nil && r.Identity == retained.id {
		if err := sl.update(func(r *record) { r.Rescued = reason }); err != nil {
			return err
		}
		if err := s.closeLocked(sl); err != nil { // KeepStandby works on fenced files
			return err
		}
		if err := s.opts.hooks().KeepStandby(sl.partition(*r), sl.files(*r).away); err != nil {
			return err
		}
		return s.vacate(sl, retained, sl.current())
	}
	return s.rescueStaged(sl, move, reason)
}

// rescueStaged quarantines the staged copy of a move, if there is one. The caller holds sl.structure.
func (s *Store) rescueStaged(sl *slot, move cluster.MoveID, reason string) error {
	name := sl.p.String() // the topic's ID stands for a name that is no longer known
	if sl.holdsStandby(staged(move)) {
		name = sl.standby.Load().Name
		if err := s.retireStandby(sl); err != nil {
			return err
		}
	}
	if sl.at(staged(move)) != nil {
		if err := s.quarantineStandby(sl, move, name, reason); err != nil {
			return err
		}
	}
	if sl.at(spot{store.Quarantined, store.Identity(move)}) == nil {
		return nil
	}
	return s.root.removeBooking(sl, move)
}

// quarantineStandby turns staged files, such as those of a stopped standby, into a fenced, quarantined copy.
// lastName is used if the topic is gone.
func (s *Store) quarantineStandby(sl *slot, move cluster.MoveID, lastName, reason string) error {
	r, dir := sl.stagedRecord(move), s.root.dir(sl.p, staged(move))
	at := r.files(dir)
	c := sl.booking(move)
	if c != nil && !exists(at.away) {
		return nil // the standby was left at its chosen path, to an operator
	}
	name, known := s.opts.Name(sl.p)
	if !known {
		name = cmp.Or(r.Name, lastName)
	}
	r.Name, r.Rescued, r.TopicAdopted = name, reason, s.MayBeAdopted(sl.p)
	retained := spot{store.Quarantined, r.Identity}
	// A backup may have been restored at the chosen path.
	if c == nil || !c.displaced() && !c.holdsData() {
		if err := at.fence(fmt.Sprintf(whyRescued, r.files(s.root.dir(sl.p, retained)).away)); err != nil {
			return err
		}
	}
	if err := s.opts.hooks().KeepStandby(sl.partition(r), at.away); err != nil {
		return err
	}
	size, err := sizeOf(at.away)
	if err != nil {
		return err
	}
	if err := r.write(dir); err != nil {
		return err
	}
	if err := rename(dir, s.root.dir(sl.p, retained)); err != nil {
		return err
	}
	sl.relocate(staged(move), retained, &copyInfo{r, size})
	return nil
}
