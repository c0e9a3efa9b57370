package directory

import (
	"fmt"

	"github.com/naradctl/naradctl-plane/internal/health"
	"github.com/naradctl/naradctl-plane/internal/host/fstree"
)

// An adopted copy is known only by its path, and another directory can appear at that path: the original below a mount
// point whose disk is missing, or the files of the host into which the node's disk was put. This file decides whether
// the directory may be the copy's. Files beside their record need no such check, because both travel together.

// origin says whose directory is at an adopted path.
type origin int

const (
	// originOwn is the recorded directory, or a replacement such as a copy on a larger disk.
	originOwn origin = iota
	// originOutdated is a directory that predates the recorded directory, and so lacks the later writes.
	originOutdated
	// originStranger is whatever another machine has at the path. The agent does not change it or its service.
	originStranger
)

// originFacts is the input of judgeOrigin. An empty machine ID and a zero birth time are unknown, and prove nothing.
type originFacts struct {
	recordedMachine, machine string
	recorded, found          fstree.ID
	mismatch                 bool // the files do not match their fingerprint; gathered only if the machines differ
	empty                    bool // gathered only if the directory is older
}

func (f originFacts) older() bool { return f.found.Born != 0 && f.found.Born < f.recorded.Born }

// judgeOrigin is pure. An empty directory on the recording machine is left to judgeLoss.
func judgeOrigin(f originFacts) origin {
	switch {
	case f.mismatch && f.recordedMachine != "" && f.machine != "" && f.recordedMachine != f.machine:
		return originStranger
	case f.older() && !f.empty:
		return originOutdated
	}
	return originOwn
}

// checkOrigin refuses a directory that is not the copy's.
func (f fileFacts) checkOrigin() error {
	var why string
	remedy := health.Remedy{Action: health.NameDirectory}
	switch f.origin {
	case originOwn:
		return nil
	case originOutdated:
		why = "is older than the directory that was last served there"
	case originStranger:
		why = "is not the directory that was last served, and the node's data now runs on another machine"
		remedy.Argument = health.OnAnotherMachine
	}
	return health.WithRemedy(blocked("%s %s, so %s is neither started nor moved", f.directory, why, f.record.Name),
		remedy)
}

// hasOrigin reports whether judgeOrigin applies to a copy.
func (in *integrity) hasOrigin(r record) bool {
	return r.Adopted != "" && r.Files != nil && !r.Released && !within(r.Adopted, in.opts.Dir)
}

// observeOrigin returns the facts for judgeOrigin about a copy that hasOrigin accepts. It needs no lock.
func (in *integrity) observeOrigin(ps *partitionState, r record) originFacts {
	at := ps.files(r)
	fenced, dir := r.Frozen || !at.inPlace(), at.data
	if fenced && !at.mounted() { // the fence has renamed the directory
		dir = at.current()
	}
	f := originFacts{recordedMachine: r.Machine, machine: in.machine, recorded: r.Files.Directory}
	f.found, _ = directoryID(dir) // a missing directory has no birth time, and matches nothing
	if f.recordedMachine != f.machine {
		f.mismatch = f.found != f.recorded || !fenced && !in.sameFiles(ps, r)
	}
	if f.older() {
		f.empty, _ = holdsNoData(dir)
	}
	return f
}

// originOf examines the active copy's path. It needs no lock.
func (in *integrity) originOf(ps *partitionState, r record) origin {
	if !in.hasOrigin(r) {
		return originOwn
	}
	return judgeOrigin(in.observeOrigin(ps, r))
}

// leftOnOtherMachine reports whether a closed copy was recorded on another machine, and is at neither of its paths
// here. Whatever those paths hold must not be deleted, or be named as the copy.
func (in *integrity) leftOnOtherMachine(r record) bool {
	at := r.files("")
	return in.hasOrigin(r) && r.Machine != in.machine && originStranger == judgeOrigin(originFacts{
		recordedMachine: r.Machine, machine: in.machine, mismatch: !r.Files.isOf(at.away) && !r.Files.isOf(at.data),
	})
}

// clearOrigin ends the report about a copy that is gone. Look may find the lock busy for as long as the next copy fails
// to start.
func (in *integrity) clearOrigin(ps *partitionState) { in.origins.Report(ps.p, health.OpenFailed, nil) }

// mayTouch is relyOn for toTouch. It needs no lock, and returns nil without an active copy.
func (in *integrity) mayTouch(ps *partitionState) error {
	r, _ := ps.active()
	if r == nil {
		return nil
	}
	return mayRelyOn(toTouch, in.observeUnlocked(ps, *r, 0))
}

// watchOrigin reports a directory that is not the active copy's, and records the machine whenever the files match, as
// after the operating system was reinstalled. ended means that the right directory has just returned. The caller holds
// ps.opMu.
func (in *integrity) watchOrigin(ps *partitionState) (ended bool) {
	var err error
	if r, _ := ps.active(); r != nil && in.hasOrigin(*r) {
		f := in.observeOrigin(ps, *r)
		err = fileFacts{record: r, directory: r.Adopted, origin: judgeOrigin(f)}.checkOrigin()
		if f.recordedMachine != f.machine && !f.mismatch {
			ps.updateLater(func(r *record) { r.Machine = in.machine })
			ps.flushOrWarn(in.log)
		}
	}
	ended, ps.integrity.otherOrigin = ps.integrity.otherOrigin && err == nil, err != nil
	in.origins.Report(ps.p, health.OpenFailed, err)
	return ended
}

// leaveStranger closes a copy whose path holds a stranger's directory. A stop command would stop that directory's
// service, and a fence would rename its files. An external driver knows the partition by its name, and so can close it.
func (lc *lifecycle) leaveStranger(ps *partitionState, r record) error {
	if !lc.opts.Starts && !lc.names.takenByOther(r.Name, ps.p) {
		ctx, cancel := lc.driverContext()
		defer cancel()
		if err := lc.opts.Driver.Close(ctx, ps.partition(r)); err != nil {
			return fmt.Errorf("close partition %s: %w", ps.p, err)
		}
	}
	lc.names.release(r.Name, ps.p)
	ps.transition(onClosed, nil)
	return nil
}

// forgetStranger removes the record of a copy whose path holds a stranger's directory. Retaining the copy would list
// that directory as an old copy, which operators are told to delete.
func (s *Store) forgetStranger(ps *partitionState, r record) error {
	if err := s.lifecycle.leaveStranger(ps, r); err != nil {
		return err
	}
	return s.removeRecord(ps, r)
}
