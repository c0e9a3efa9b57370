package directory

import (
	"cmp"
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"go.uber.org/zap"

	"github.com/naradctl/naradctl-plane/internal/cluster"
	"github.com/naradctl/naradctl-plane/internal/cmdline"
	"github.com/naradctl/naradctl-plane/internal/destroy"
	"github.com/naradctl/naradctl-plane/internal/host/openfiles"
	"github.com/naradctl/naradctl-plane/transfer/store"
)

// Adoption leaves a directory in place, because the service must keep running with unchanged settings. The partition's
// record refers to that path. When the partition is frozen or moves away, the directory is fenced like any other copy.

// whyMoved is the notice left in place of an adopted directory once its files are deleted.
const whyMoved = "naradctl-plane adopted the directory that was here. It is on another host by now, or was deleted; " +
	"see `naradctl-plane topic list` and `cluster events`. This file prevents the service from starting empty. " +
	"Remove it once nothing starts the service on this host."

// deletingSuffix marks fenced files whose deletion has begun. Anything with this suffix is erased, so the suffix must
// differ from any suffix that operators use, such as ".old".
const deletingSuffix = ".being-deleted-by-naradctl-plane"

// removeAdopted atomically removes the fenced files of an adopted copy and leaves a notice at the original path. The
// path alone does not prove that the files still belong to the copy: an operator may have restored them, started a
// service on them, or adopted them again.
func (s *Store) removeAdopted(r record) error {
	if r.Adopted == "" || s.adoptedAgain(r, r.files("")) || s.integrity.leftOnOtherMachine(r) {
		return nil
	}
	at := r.files("")
	if at.inPlace() && !r.Shared {
		return nil // an operator has restored the files
	}
	err := checkNotInUse(at.away)
	if err != nil {
		return err
	}
	old := at.away + deletingSuffix
	if err := destroy.Trash(at.away, old, deletedCopy); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	if err := syncDir(filepath.Dir(old)); errors.Is(err, fs.ErrNotExist) {
		return nil // an operator has removed the parent directory, so there is no place for a notice
	} else if err != nil {
		return err
	}
	if s.ownsFence(r) {
		s.noteFormerPath(r)
		err = at.writeNotice(movedNotice(r.Name))
	}
	return errors.Join(err, destroy.RemoveAll(old, deletedCopy))
}

// checkNotInUse refuses the deletion of an old copy that a process uses.
func checkNotInUse(dir string) error {
	users, err := openfiles.Processes(dir)
	if err == nil && len(users) > 0 {
		err = cluster.Errorf(cluster.ReasonBlocked, "%s uses %s, so it is not deleted", users[0], dir)
	}
	return err
}

// ownsFence reports whether a closed copy may replace the notice at its path.
func (s *Store) ownsFence(r record) bool {
	if !r.Shared {
		return !isSymlink(r.Adopted) // an operator's link may lead to a disk that is not mounted now
	}
	_, fenced := readNotice(r.files(""))
	return fenced && !slices.ContainsFunc(s.othersAt(r), func(c listedCopy) bool { return c.Identity > r.Identity })
}

// adoptedAgain reports whether a newer copy has since adopted the files of r, which are at own.
func (s *Store) adoptedAgain(r record, own files) bool {
	return slices.ContainsFunc(s.adoptedCopiesNear(cmp.Or(r.Adopted, own.away)), func(c listedCopy) bool {
		if c.Identity <= r.Identity {
			return false
		}
		if c.Adopted == r.Adopted {
			return !r.Shared
		}
		at := c.files("")
		return overlap(at.data, own.away) || overlap(at.away, own.away)
	})
}

// Release stops managing a partition that is served, could be resumed, or has not opened since its adoption. The
// partition is no longer started, frozen or fenced, and its record is removed once its topic is deleted. An external
// driver closes the partition. Release returns the partition's directory and is idempotent.
func (s *Store) Release(p cluster.PartitionID) (string, error) {
	ps := s.locked(p)
	defer ps.opMu.Unlock()
	r, open := ps.active()
	switch {
	case r != nil && r.Released:
		return ps.files(*r).data, s.lifecycle.completeRelease(ps, *r)
	case r == nil || !open && (!r.resumable() && !r.awaitsFirstOpen(p) || ps.fenced(*r)):
		return "", notOpen(p)
	case r.Frozen || r.Pending != nil || ps.view.token != nil:
		return "", cluster.Errorf(cluster.ReasonBlocked, "%s is being moved: wait for the move or cancel it", r.Name)
	}
	if err := s.supervisor.checkAnswers(s.life); err != nil {
		return "", blocked("%s cannot be released while the store's driver does not answer: %v", r.Name, err)
	}
	if err := s.warmSource.prepareRelease(ps, *r); err != nil {
		return "", blocked("%s cannot be released yet: %v", r.Name, err)
	}
	if err := ps.update(func(r *record) { r.Released = true }); err != nil {
		return "", err
	}
	return ps.files(*r).data, s.lifecycle.completeRelease(ps, *r)
}

// awaitsFirstOpen reports whether the copy is the directory that p has adopted, and has never been served.
func (r record) awaitsFirstOpen(p cluster.PartitionID) bool {
	return r.Adopted != "" && r.Identity == store.Identity(p.Topic) && r.Files == nil && r.YieldedTo == ""
}

func released(r record) error {
	topic, _, _ := strings.Cut(r.Name, "/")
	return cluster.Errorf(cluster.ReasonBlocked,
		"%s was released from its agent: run %q to finish", r.Name, cmdline.StoreRelease.With(topic))
}

// forget removes the record of a released copy, and remembers where its files are.
func (s *Store) forget(ps *partitionState, r record) error {
	s.noteFormerPath(r)
	return s.removeRecord(ps, r)
}

// removeRecord removes the record of the active copy, and leaves the files at its path in place.
func (s *Store) removeRecord(ps *partitionState, r record) error {
	dir := ps.activeDir()
	if err := errors.Join(destroy.Remove(filepath.Join(dir, recordName), ownMetadata), syncDir(dir)); err != nil {
		return err
	}
	s.log.Info("the directory is no longer managed; its files remain", zap.String("partition", r.Name),
		zap.String("directory", ps.files(r).data))
	s.names.release(r.Name, ps.p)
	ps.drop(activeLocation)
	ps.transition(onClosed, nil)
	return nil
}

// Released returns the data directories of this store's released partitions, which an operator must keep.
func (s *Store) Released() (dirs []string) {
	dirs = s.releasedInside()
	references, _ := os.ReadDir(s.root.join(formerName)) // most stores have none
	for _, e := range references {
		path, _ := os.ReadFile(s.root.join(formerName, e.Name())) // an empty path is no directory
		// A deleted copy has a reference too, but leaves only a fence.
		if empty, err := holdsNoData(string(path)); err == nil && !empty {
			dirs = append(dirs, string(path))
		}
	}
	managed := map[string]bool{} // adopted again since the release
	for _, c := range s.adoptedCopies() {
		managed[c.files("").current()] = !c.Released
	}
	slices.Sort(dirs)
	return slices.DeleteFunc(slices.Compact(dirs), func(dir string) bool { return managed[dir] })
}

// releasedInside returns the data directories in the store's layout that have no copy's record beside them. A partition
// may have been served from a quarantined copy, if an operator adopted that copy in place.
func (s *Store) releasedInside() (dirs []string) {
	for _, place := range []store.Place{store.Active, store.Quarantined} {
		copies, _ := os.ReadDir(s.root.join(place.String())) // Open has created the directory
		for _, c := range copies {
			parent := s.root.join(place.String(), c.Name())
			r, err := readRecord(parent)
			forgotten := errors.Is(err, fs.ErrNotExist) && place == store.Active
			disowned := r.Released && place == store.Quarantined
			if !forgotten && !disowned || exists(filepath.Join(parent, standbyName)) {
				continue
			}
			entries, _ := os.ReadDir(parent) // an operator may have removed the directory
			for _, e := range entries {
				dir := filepath.Join(parent, e.Name())
				if info, err := os.Stat(dir); err == nil && info.IsDir() && isFilesName(e.Name()) {
					dirs = append(dirs, dir)
				}
			}
		}
	}
	return dirs
}
