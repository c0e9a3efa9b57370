package directory

import (
	"errors"
	"path/filepath"

	"github.com/naradctl/naradctl-plane/internal/cluster"
	"github.com/naradctl/naradctl-plane/internal/destroy"
	"github.com/naradctl/naradctl-plane/internal/extension"
	"github.com/naradctl/naradctl-plane/internal/host/fstree"
	"github.com/naradctl/naradctl-plane/transfer/store"
)

var (
	_ extension.OldCopyReader = (*Store)(nil)
	_ destroy.Restager        = (*Store)(nil)
)

// OpenOldFile implements extension.OldCopyReader.
func (s *Store) OpenOldFile(p cluster.PartitionID, id store.Identity, name string) (store.ReadFile, error) {
	path, err := decodeName(name)
	if err != nil {
		return nil, err
	}
	where := spot{store.Quarantined, id}
	c := s.slot(p).at(where)
	if c == nil {
		return nil, cluster.NotFound("partition %s has no copy of identity %d in quarantine", p, id)
	}
	dir := c.files(s.root.dir(p, where)).away
	if c.Adopted == "" {
		dir = c.files(s.root.dir(p, where)).current() // a rescued copy may not be fenced
	}
	f, info, err := fstree.OpenRegularBelow(dir, path)
	if err != nil {
		return nil, err
	}
	return readFile{f, info.Size}, nil
}

// MovesWarm implements extension.OldCopyReader.
func (s *Store) MovesWarm() bool { return s.replicates() }

// Restage implements destroy.Restager. Stage later strips the files of their links and permissions, and hashes them.
func (s *Store) Restage(p cluster.PartitionID, from, to cluster.MoveID) error {
	sl := s.locked(p)
	defer sl.structure.Unlock()
	sl.view.Lock()
	inUse := sl.view.staging[from]
	sl.view.Unlock()
	old, booked := sl.at(staged(from)), sl.booking(from)
	if old == nil || inUse || sl.holdsStandby(staged(from)) || sl.at(staged(to)) != nil {
		return errors.ErrUnsupported
	}
	path, err := s.opts.Destination(p, to)
	switch {
	case err != nil:
		return err
	case booked == nil && path != "", booked != nil && (booked.Path != path || booked.displaced()):
		return errors.ErrUnsupported
	}
	if err := s.setAside(sl, staged(from), old.record); err != nil {
		return err
	}
	dir := s.root.dir(p, staged(from))
	// A copy that was installed and rolled back has a record. Remove it, because it names the earlier move.
	if err := errors.Join(destroy.RemoveAll(filepath.Join(dir, recordName), ownMetadata), syncDir(dir)); err != nil {
		return err
	}
	if booked != nil {
		if err := s.rebook(sl, booked, to); err != nil {
			return err
		}
	}
	err = rename(dir, s.root.dir(p, staged(to)))
	if exists(s.root.dir(p, staged(to))) {
		sl.put(staged(to), &copyInfo{sl.stagedRecord(to), old.bytes})
	}
	if err == nil {
		err = s.root.removeBooking(sl, from)
	}
	if err == nil {
		sl.drop(staged(from))
	}
	return err
}

// rebook books a path for a second move, and gives that move the files. The new booking is durable first, so that the
// files always belong to one of the two. Either can restore the path.
func (s *Store) rebook(sl *slot, old *booking, move cluster.MoveID) error {
	bookingLock.Lock()
	defer bookingLock.Unlock()
	next := *old
	next.Move = move
	if !exists(old.files().away) || exists(next.files().away) {
		return errors.ErrUnsupported
	}
	if err := destroy.RemoveAll(old.rehearsalDir(), stagedData); err != nil {
		return err
	}
	if err := s.root.saveBooking(sl, &next); err != nil {
		return err
	}
	return rename(old.files().away, next.files().away)
}
