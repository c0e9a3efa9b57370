package directory

import (
	"cmp"
	"context"
	"errors"
	"fmt"

	"github.com/naradctl/naradctl-plane/driver"
	"github.com/naradctl/naradctl-plane/internal/cluster"
	"github.com/naradctl/naradctl-plane/internal/host/openfiles"
	"github.com/naradctl/naradctl-plane/transfer/store"
)

func (s *Store) Close(p cluster.PartitionID) error {
	sl := s.locked(p)
	defer sl.structure.Unlock()
	return s.lifecycle.closeLocked(sl)
}

func (lc *lifecycle) closeLocked(sl *slot) (err error) {
	r, _ := sl.active()
	if r == nil {
		return nil
	}
	if r.Released {
		return released(*r)
	}
	// LostWrites must still know that the copy is unusable.
	sl.lifecycle.startError = cmp.Or(sl.lifecycle.startError, sl.integrity.loss())
	var gateErr error // a failing disk must not keep the service running
	if !lc.names.takenByOther(r.Name, sl.p) {
		gateErr = lc.units.closeGate(*r)
	}
	// Saving a paused server may take minutes, so only its failure counts as a stop that does not complete.
	if !sl.vacated(*r) {
		err = lc.warmSource.stopPaused(sl, *r)
	}
	sl.transition(onCloseBegun, nil) // from now on, only Open may start the service
	sl.begin(&sl.view.closing)
	defer func() { sl.finish(&sl.view.closing, err) }()
	if err != nil {
		return fmt.Errorf("close partition %s: %w", sl.p, err)
	}
	if !sl.vacated(*r) {
		if err := lc.stopAndFence(sl, *r); err != nil {
			return fmt.Errorf("close partition %s: %w", sl.p, err)
		}
		lc.markVacated(sl, *r)
	}
	if gateErr != nil {
		return fmt.Errorf("close partition %s: %w", sl.p, gateErr)
	}
	lc.names.release(r.Name, sl.p)
	sl.transition(onClosed, nil)
	sl.source.forgetListing() // free the listing, which grows with the number of files
	return nil
}

func (lc *lifecycle) stopAndFence(sl *slot, r record) error {
	if r.Pending != nil {
		if left, err := lc.takeovers.leaveIfTakenOver(sl, sl.booking(cluster.MoveID(r.Identity))); left {
			return err
		}
	}
	// A file move's freeze has made the full checks, if its fence still stands. A close that fails is repeated in full.
	proven := sl.view.token != nil && *sl.view.token == sl.lifecycle.provenFreeze &&
		!isFenceToken(sl.lifecycle.provenFreeze) && !sl.files(r).inPlace()
	sl.lifecycle.provenFreeze = store.FreezeToken{}
	ctx, cancel := lc.driverContext()
	defer cancel()
	if !lc.names.takenByOther(r.Name, sl.p) {
		if err := lc.exposeIfServed(sl.files(r), proven); err != nil {
			return err
		}
		if err := lc.opts.Driver.Close(ctx, sl.partition(r)); err != nil {
			return err
		}
	}
	if err := lc.fenceAndVerify(ctx, sl, r, whyClosed, proven); err != nil || r.Files != nil {
		return err
	}
	return lc.units.undoArrival(r.Adopted)
}

// fenceAndVerify fences the copy's files and verifies that no process can still write to them. proven means that
// this has been verified behind the current fence, so that a quick check is enough.
func (lc *lifecycle) fenceAndVerify(ctx context.Context, sl *slot, r record, why string, proven bool) error {
	files, err := lc.opts.Driver.Files(ctx, sl.forListing(r), 0)
	if err != nil {
		return err
	}
	at := sl.files(r)
	if why == whyFrozen {
		lc.auditor.noteFreeze(sl, r, files)
	}
	if err := errors.Join(sl.source.probablyUnused(at.current(), files), lc.checkStopped(r)); err != nil {
		return err
	}
	writers := openfiles.Writers
	if proven && !at.inPlace() {
		writers = openfiles.QuickWriters
	}
	if err := at.fence(fmt.Sprintf(why, at.away)); err != nil {
		return err
	}
	// Check again: a process may have opened a file between the first check and the rename.
	return blockIfUsed(writers(at.current(), omitted(files)))
}

func unused(dir string, files driver.Files) error {
	return blockIfUsed(openfiles.Writers(dir, omitted(files)))
}

func blockIfUsed(uses []openfiles.Use, err error) error {
	if err != nil {
		return err
	}
	if len(uses) > 0 {
		return cluster.Errorf(cluster.ReasonBlocked,
			"%s: the service has not exited, or another process uses its files", uses[0])
	}
	return nil
}

// checkStopped returns an error while a service is running on an adopted directory. Checking for open files is not
// enough, because the service may keep all its data in memory.
func (lc *lifecycle) checkStopped(r record) error {
	if r.Adopted == "" || !lc.opts.Starts {
		return nil
	}
	// A quick check is enough here, because fenceAndVerify checks every file afterwards.
	users, err := lc.finder.find(r.files("").current(), anyUserQuick)
	if err == nil && len(users) > 0 {
		err = cluster.Errorf(cluster.ReasonBlocked, "%s still runs in %s: the store's stop command did not stop it",
			users[0], r.Adopted)
	}
	return err
}

// exposeIfServed removes the fence if a service started just before the copy was fenced. A driver stops only a service
// that runs on the unfenced path. proven is as for fenceAndVerify.
func (lc *lifecycle) exposeIfServed(at files, proven bool) error {
	if !lc.opts.Starts {
		return nil
	}
	search := openfiles.Servers
	if proven {
		search = openfiles.QuickServers
	}
	if servers, err := search(at.away); err != nil || len(servers) == 0 {
		return nil
	}
	return at.unfence()
}
