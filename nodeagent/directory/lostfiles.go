package directory

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"slices"

	"github.com/naradctl/naradctl-plane/internal/cluster"
	"github.com/naradctl/naradctl-plane/internal/health"
	"github.com/naradctl/naradctl-plane/internal/host/openfiles"
)

// A service keeps answering from memory and from open files after its directory was deleted, so neither its process nor
// its probe shows the loss. The store reports it as damage, which also keeps the copies of earlier owners.

// checkFiles reports an active copy whose files are gone, or clears that report. The caller holds sl.structure.
func (s *Store) checkFiles(sl *slot) {
	sl.lostFiles = s.findLostFiles(sl)
	s.problems.Report(sl.p, health.Damaged, sl.lostFiles)
}

func (s *Store) findLostFiles(sl *slot) error {
	r, open := sl.active()
	if r == nil || r.Fresh || r.Frozen || r.Released || r.Pending != nil || r.Stranded != nil {
		return nil
	}
	at := s.files(sl, *r)
	dir := at.data
	info, err := os.Stat(dir)
	if (errors.Is(err, fs.ErrNotExist) || err == nil && !info.IsDir()) && !exists(at.away) { // otherwise it is fenced
		return fmt.Errorf("the directory %s is missing", dir)
	}
	if !open {
		return nil
	}
	// A service may empty its directory, and may use unlinked files, so either alone proves nothing. Once the loss is
	// known, it lasts until there are files again and the service no longer uses the deleted ones.
	// The agent cannot start a service on an empty directory, so it is also a loss if a move had found files there.
	empty, _ := holdsNoData(dir)
	known := sl.lostFiles != nil || empty && s.opts.Starts && sl.listing.heldData
	usesDeleted := func(p openfiles.Process) bool { return len(p.DeletedFiles(dir)) > 0 }
	if known && empty || (known || empty) && slices.ContainsFunc(sl.service.servers, usesDeleted) ||
		s.onlyDriverFilesRemain(dir, sl.service.servers) {
		return filesDeleted(dir)
	}
	return nil
}

func filesDeleted(dir string) error { return fmt.Errorf("the files in %s were deleted", dir) }

// fileOwner is an optional interface of a built-in driver that writes its own files again if they are deleted.
type fileOwner interface {
	OwnsFile(name string) bool
}

// onlyDriverFilesRemain reports whether the service uses deleted data files, and dir has no others. The driver's files
// must not make an emptied directory look intact.
func (s *Store) onlyDriverFilesRemain(dir string, servers []openfiles.Process) bool {
	d, ok := s.opts.Driver.(fileOwner)
	if !ok {
		return false
	}
	if bare, _ := holdsOnly(dir, d.OwnsFile); !bare {
		return false
	}
	if len(servers) == 0 { // no Look has found them since the start
		servers, _ = openfiles.Servers(dir)
	}
	isData := func(name string) bool { return !d.OwnsFile(name) }
	return slices.ContainsFunc(servers, func(p openfiles.Process) bool {
		return slices.ContainsFunc(p.DeletedFiles(dir), isData)
	})
}

// checkFilesMovable blocks a file move of a copy whose files are gone. Invariant I9: a manifest would make the
// destination delete its copy too, and a freeze would stop a service that may have the only data in memory. The caller
// holds sl.structure.
func (s *Store) checkFilesMovable(sl *slot) error {
	s.checkFiles(sl)
	lost := sl.lostFiles
	if r, _ := sl.active(); r != nil && r.Frozen && s.opts.Starts && sl.listing.heldData {
		dir := s.files(sl, *r).current()
		if empty, _ := holdsNoData(dir); empty {
			lost = filesDeleted(dir)
		}
	}
	if lost != nil {
		return blocked("%s, so the destination keeps what it has copied", validText(lost))
	}
	return nil
}

// checkFilesRemain refuses to restart a service on the empty directory that a deletion has left. It would look healthy,
// and the old copies of its data would be reclaimed. The caller holds sl.structure.
func (s *Store) checkFilesRemain(sl *slot, r record) error {
	dir := s.files(sl, r).data
	if empty, _ := holdsNoData(dir); empty && sl.lostFiles != nil {
		return blocked("the files in %s were deleted, so the service of %s is not restarted", dir, r.Name)
	}
	return nil
}

// checkReplaceable returns nil if dir may replace an open copy: its service is down, dir is a kept copy, or the files
// are lost and no service has their data in memory.
func (s *Store) checkReplaceable(sl *slot, r record, dir string) error {
	lost := slices.ContainsFunc(s.problems.Problems(), func(p health.Problem) bool {
		return p.Partition == sl.p && p.Cause == health.Damaged
	})
	switch {
	case !lost && (sl.down() || s.keepsAt(sl, dir)):
	case !lost:
		return cluster.Errorf(cluster.ReasonBlocked, "%s is served here from %s and needs no replacement",
			r.Name, s.files(sl, r).current())
	case s.opts.Starts && sl.serving() != nil:
		return blocked("the service of %s still runs, and may have the only copy of its data in memory: "+
			"export that data, and then stop the service", r.Name)
	}
	return nil
}
