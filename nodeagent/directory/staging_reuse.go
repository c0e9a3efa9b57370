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
	where := copyLocation{store.Quarantined, id}
	c := s.stateOf(p).at(where)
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
	return readFile{File: f, size: info.Size}, nil
}

// MovesWarm implements extension.OldCopyReader.
func (s *Store) MovesWarm() bool { return s.replicates() }

// Restage implements destroy.Restager. Stage later strips the files of their links and permissions, and hashes them.
func (s *Store) Restage(p cluster.PartitionID, from, to cluster.MoveID) error {
	ps := s.locked(p)
	defer ps.opMu.Unlock()
	ps.view.Lock()
	inUse := ps.view.staging[from]
	ps.view.Unlock()
	old, reserved := ps.at(staged(from)), ps.reservation(from)
	if old == nil || inUse || ps.holdsStandby(staged(from)) || ps.at(staged(to)) != nil {
		return errors.ErrUnsupported
	}
	path, err := s.opts.Destination(p, to)
	switch {
	case err != nil:
		return err
	case reserved == nil && path != "", reserved != nil && (reserved.Path != path || reserved.displaced()):
		return errors.ErrUnsupported
	}
	if err := s.setAside(ps, staged(from), old.record); err != nil {
		return err
	}
	dir := s.root.dir(p, staged(from))
	// A copy that was installed and rolled back has a record. Remove it, because it names the earlier move.
	if err := errors.Join(destroy.RemoveAll(filepath.Join(dir, recordName), ownMetadata), syncDir(dir)); err != nil {
		return err
	}
	if reserved != nil {
		if err := s.passReservation(ps, reserved, to); err != nil {
			return err
		}
	}
	err = rename(dir, s.root.dir(p, staged(to)))
	if exists(s.root.dir(p, staged(to))) {
		ps.put(staged(to), &copyInfo{ps.stagedRecord(to), old.bytes})
	}
	if err == nil {
		err = s.root.removeReservation(ps, from)
	}
	if err == nil {
		ps.drop(staged(from))
	}
	return err
}

// passReservation reserves a path for a second move, and gives that move the files. The new reservation is durable
// first, so that the files always belong to one of the two. Either can restore the path.
func (s *Store) passReservation(ps *partitionState, old *pathReservation, move cluster.MoveID) error {
	reservationLock.Lock()
	defer reservationLock.Unlock()
	next := *old
	next.Move = move
	if !exists(old.files().away) || exists(next.files().away) {
		return errors.ErrUnsupported
	}
	if err := destroy.RemoveAll(old.rehearsalDir(), stagedData); err != nil {
		return err
	}
	if err := s.root.saveReservation(ps, &next); err != nil {
		return err
	}
	return rename(old.files().away, next.files().away)
}
