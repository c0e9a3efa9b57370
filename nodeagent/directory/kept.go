package directory

import (
	"maps"

	"github.com/naradctl/naradctl-plane/transfer/store"
)

// An operator may replace a partition with one of its old copies, by the directory that is listed for it. The new copy
// adopts those files, and disownReadopted forgets the old one.

// retainedAt returns the copy of a partition whose fenced files are at dir, or nil.
func (s *Store) retainedAt(partition, dir string) *listedCopy {
	for _, sl := range s.allSlots() {
		for where, c := range sl.snapshot() {
			old := where.place == store.Quarantined || where == activeSpot && c.Pending == nil
			if old && c.Name == partition && c.files(s.root.dir(sl.p, where)).away == dir && exists(dir) {
				return &listedCopy{c.record, s, sl, where}
			}
		}
	}
	return nil
}

// chooseRetained prepares the old copy at dir, if there is one, for the driver's check and for followChosen.
func (s *Store) chooseRetained(partition, dir string) error {
	c := s.retainedAt(partition, dir)
	if c == nil {
		return nil
	}
	if c.Adopted != "" {
		if c.files("").inPlace() { // the mount point's mode is another service's
			return nil
		}
		return allowTraversal(dir)
	}
	sl := s.locked(c.slot.p)
	defer sl.structure.Unlock()
	r, _ := sl.active()
	if r == nil || r.Identity != c.Identity {
		return nil
	}
	r.Chosen = true
	return s.set(sl, *r)
}

// followChosen returns where the files are that an operator has named as dir. A replacement first quarantines the
// active copy, which renames its directory unless it is adopted.
func (s *Store) followChosen(sl *slot, dir string) string {
	if dir != filesIn(sl.activeDir()).away {
		return dir
	}
	var latest store.Identity
	for where, c := range sl.snapshot() {
		if where.place == store.Quarantined && c.Chosen && where.id > latest {
			latest, dir = where.id, filesIn(s.root.dir(sl.p, where)).away
		}
	}
	return dir
}

// snapshot returns the slot's copies.
func (sl *slot) snapshot() map[spot]*copyInfo {
	sl.view.Lock()
	defer sl.view.Unlock()
	return maps.Clone(sl.view.copies)
}
