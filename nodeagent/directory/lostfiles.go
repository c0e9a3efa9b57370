package directory

import (
	"cmp"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"slices"

	"go.uber.org/zap"
	"golang.org/x/sys/unix"

	"github.com/naradctl/naradctl-plane/driver"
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
	if emptied(*r, dir) {
		return filesDeleted(dir)
	}
	if !open {
		return nil
	}
	// A service may empty its directory, and may use unlinked files, so either alone proves nothing.
	// The agent cannot start a service on an empty directory, so it is also a loss if a move had found files there.
	empty, _ := holdsNoData(dir)
	known := sl.lostFiles != nil || empty && s.opts.Starts && sl.listing.heldData
	anyFile := func(string) bool { return true }
	if known && empty || (known || empty) && s.usesDeleted(dir, sl.service.servers, anyFile) ||
		s.driverLostFiles(sl, *r, sl.service.servers) {
		s.recordEmptied(sl, r)
		return filesDeleted(dir)
	}
	return nil
}

// emptied reports whether dir is still the directory whose files were deleted. New files in it prove nothing, because
// the service may have written them, even while it stopped. Only another directory at the path ends the loss, as when a
// disk is mounted again.
func emptied(r record, dir string) bool { return r.Emptied != 0 && r.Emptied == inodeOf(dir) }

func inodeOf(dir string) uint64 {
	var st unix.Stat_t
	_ = unix.Stat(dir, &st) // a missing directory yields zero
	return st.Ino
}

// recordEmptied makes the loss outlast the agent. An external driver manages its own files, and may recover.
func (s *Store) recordEmptied(sl *slot, r *record) {
	if !s.opts.Starts {
		return
	}
	r.Emptied = inodeOf(s.files(sl, *r).data)
	if err := s.set(sl, *r); err != nil {
		s.log.Warn("cannot record the loss of a service's files", zap.String("partition", r.Name), zap.Error(err))
	}
}

// usesDeleted reports whether the service has a deleted file open whose name isData accepts.
func (s *Store) usesDeleted(dir string, servers []openfiles.Process, isData func(name string) bool) bool {
	if len(servers) == 0 && s.opts.Starts { // no Look has found them since the start
		servers, _ = s.findServers(dir)
	}
	return slices.ContainsFunc(servers, func(p openfiles.Process) bool {
		return slices.ContainsFunc(p.DeletedFiles(dir), isData)
	})
}

func filesDeleted(dir string) error { return fmt.Errorf("the files in %s were deleted", dir) }

// fileOwner is an optional interface of a built-in driver that writes its own files again if they are deleted.
type fileOwner interface {
	OwnsFile(name string) bool
	// LacksData reports whether the server is configured to persist its data, but has no files that hold it.
	LacksData(p driver.Partition) bool
}

// lostData reports whether a built-in driver's directory has lost both its anchors and its data.
func (s *Store) lostData(sl *slot, r record) bool {
	d, ok := s.opts.Driver.(fileOwner)
	p := s.partition(sl, r)
	return ok && !r.Frozen && r.Files.lostAnchors(p.Directory) && r.Files.hadData() && d.LacksData(p)
}

// driverLostFiles reports a loss that the files of a built-in driver or its server would hide: see lostData, or the
// service uses deleted data files and its directory has no others.
func (s *Store) driverLostFiles(sl *slot, r record, servers []openfiles.Process) bool {
	d, ok := s.opts.Driver.(fileOwner)
	if !ok {
		return false
	}
	dir := s.files(sl, r).current()
	bare, _ := holdsOnly(dir, d.OwnsFile)
	isData := func(name string) bool { return !d.OwnsFile(name) }
	return bare && s.usesDeleted(dir, servers, isData) || s.lostData(sl, r)
}

// checkFilesMovable blocks a file move of a copy whose files are gone or replaced. Invariant I9: a manifest would make
// the destination delete its copy too, and a freeze would stop a service that may have the only data in memory. The
// caller holds sl.structure.
func (s *Store) checkFilesMovable(sl *slot) error {
	s.checkFiles(sl)
	lost := sl.lostFiles
	r, _ := sl.active()
	if r.Frozen && s.opts.Starts && sl.listing.heldData {
		dir := s.files(sl, *r).current()
		if empty, _ := holdsNoData(dir); empty {
			lost = filesDeleted(dir)
		}
	}
	if lost != nil {
		return blocked("%s, so the destination keeps what it has copied", validText(lost))
	}
	return cmp.Or(s.checkNotReplaced(sl, *r, r.LastMove), s.checkNotRestoring(sl, *r))
}

// checkFilesRemain refuses to start a service on the directory that a deletion has left. It would look healthy, and the
// old copies of its data would be reclaimed. A service that still runs is left alone. The caller holds sl.structure.
func (s *Store) checkFilesRemain(sl *slot, r record) error {
	dir := s.files(sl, r).data
	if empty, _ := holdsNoData(dir); !emptied(r, dir) && (!empty || sl.lostFiles == nil) {
		return nil
	}
	if s.restartedByOperator(dir) {
		return nil
	}
	return blocked("the files in %s were deleted, so the service of %s is not restarted", dir, r.Name)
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
