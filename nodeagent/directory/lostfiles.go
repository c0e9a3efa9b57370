package directory

import (
	"cmp"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"os"
	"slices"

	"go.uber.org/zap"
	"golang.org/x/sys/unix"

	"github.com/naradctl/naradctl-plane/driver"
	"github.com/naradctl/naradctl-plane/internal/cluster"
	"github.com/naradctl/naradctl-plane/internal/health"
)

// The agent cannot know who changed a service's files, so it separates evidence from suspicion. This file has the
// evidence of a loss: the directory is missing, an empty one has taken its place, the service uses deleted data files,
// or its driver knows that the data is gone. Only evidence is reported as damage and keeps a service down. Neither a
// running process nor a probe disproves a loss, because a service keeps answering from memory. For suspicion, see
// replaced.go.

// checkFiles reports an active copy whose files are gone, or clears that report. The caller holds sl.structure.
func (s *Store) checkFiles(sl *slot) {
	sl.lostFiles = s.findLostFiles(sl)
	s.problems.Report(sl.p, health.Damaged, sl.lostFiles)
}

func (s *Store) findLostFiles(sl *slot) error {
	r, open := sl.active()
	if r == nil || r.Unopened || r.Released || r.Pending != nil || r.Stranded != nil || r.Frozen && !open {
		return nil
	}
	at := sl.files(*r)
	dir := at.data
	if r.Frozen {
		dir = at.current()
	}
	info, err := os.Stat(dir)
	switch {
	case (errors.Is(err, fs.ErrNotExist) || err == nil && !info.IsDir()) && !exists(at.away): // otherwise it is fenced
		return fmt.Errorf("the directory %s is missing", dir)
	case emptied(*r, dir):
		return filesDeleted(dir)
	case !open:
		return nil
	}
	empty, _ := holdsNoData(dir)
	fencedInside := r.Frozen && at.mounted() // the files are then in a subdirectory
	displaced := empty && (sl.lostFiles != nil || !fencedInside && r.Files != nil && !r.Files.isOf(dir))
	switch {
	case displaced && sl.view.state == stateExited: // whatever appears in it is an operator's restore
	case displaced, s.usesDeletedData(sl, *r, dir), s.lostData(sl, *r):
		s.recordEmptied(sl)
	default:
		if empty {
			s.suspectEmptied(sl, *r, dir)
		}
		return nil
	}
	return filesDeleted(dir)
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
func (s *Store) recordEmptied(sl *slot) {
	r := sl.current()
	if !s.opts.Starts || r.Frozen {
		return
	}
	inode := inodeOf(sl.files(r).data)
	sl.updateLater(func(r *record) { r.Emptied = inode }) // a failing disk must not allow a start
	if err := sl.flush(); err != nil {
		s.log.Warn("cannot record the loss of a service's files", zap.String("partition", r.Name), zap.Error(err))
	}
}

// deletedFiles returns the deleted files that the service has open, and whether it can write to each.
func (s *Store) deletedFiles(sl *slot, dir string) map[string]bool {
	servers, files := sl.service.servers, map[string]bool{}
	if len(servers) == 0 && s.opts.Starts { // no Look has found them since the start
		servers, _ = s.finder.find(dir, ownServer)
	}
	for _, p := range servers {
		maps.Copy(files, p.DeletedFiles(dir))
	}
	return files
}

// usesDeletedData reports whether the service writes to deleted data files, and its directory has no other data files
// or was already lost. A scratch file that was unlinked when it was created is not data.
func (s *Store) usesDeletedData(sl *slot, r record, dir string) bool {
	own := s.opts.hooks().OwnsFile
	if bare, _ := holdsOnly(dir, own); !bare && sl.lostFiles == nil {
		return false
	}
	for name, writes := range s.deletedFiles(sl, dir) {
		if writes && !own(name) && r.Files.mayHaveIncluded(name) {
			return true
		}
	}
	return false
}

func filesDeleted(dir string) error { return fmt.Errorf("the files in %s were deleted", dir) }

// lostData reports whether a built-in driver's directory has lost both its anchors and its data.
func (s *Store) lostData(sl *slot, r record) bool {
	p := sl.partition(r)
	return !r.Frozen && r.Files.lostAnchors(p.Directory) && r.Files.hadData() && s.lacksData(p)
}

// lacksData reports whether the driver knows that the files with a server's data are missing.
func (s *Store) lacksData(p driver.Partition) bool {
	lacks := s.opts.extras().LacksData
	return lacks != nil && lacks(p)
}

// checkFilesMovable blocks a file move of a copy whose files are gone or replaced. Invariant I9: a manifest would make
// the destination delete its copy too, and a freeze would stop a service that may have the only data in memory. The
// caller holds sl.structure.
func (s *Store) checkFilesMovable(sl *slot) error {
	if s.checkFiles(sl); sl.lostFiles != nil {
		return blocked("%s, so the destination keeps what it has copied", validText(sl.lostFiles))
	}
	r, _ := sl.active()
	return cmp.Or(s.checkNotReplaced(sl, *r, r.LastMove), s.checkNotRestoring(sl, *r))
}

// checkFilesRemain refuses to start a service on the directory that a deletion has left, because it would look healthy.
// A service that still runs is left alone. The caller holds sl.structure.
func (s *Store) checkFilesRemain(sl *slot) error {
	if s.lostData(sl, sl.current()) { // while the agent was down, or since its last check
		s.recordEmptied(sl)
	}
	r := sl.current()
	if dir := sl.files(r).data; emptied(r, dir) && !s.supervisor.serverRuns(dir) {
		return blocked("the files in %s were deleted, so the service of %s is not restarted", dir, r.Name)
	}
	return nil
}

// checkReplaceable returns nil if dir may replace an open copy: its service is down, dir is a retained copy, or the
// files are lost and no service has their data in memory.
func (s *Store) checkReplaceable(sl *slot, r record, dir string) error {
	lost := slices.ContainsFunc(s.problems.Problems(), func(p health.Problem) bool {
		return p.Partition == sl.p && p.Cause == health.Damaged
	})
	switch {
	// A retained copy often shows only after an empty directory or an older backup has become the partition. An
	// external driver could not check it meanwhile, because it knows a partition only by its name.
	case !lost && (sl.down() || s.opts.Starts && s.retainedAt(r.Name, dir) != nil && dir != sl.files(r).away):
	case !lost:
		return cluster.Errorf(cluster.ReasonBlocked, "%s is served here from %s and needs no replacement",
			r.Name, sl.files(r).current())
	case s.opts.Starts && sl.serving() != nil:
		return blocked("the service of %s still runs, and may have the only copy of its data in memory: "+
			"export that data, and then stop the service", r.Name)
	}
	return nil
}
