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
	ps := s.locked(p)
	defer ps.opMu.Unlock()
	return s.lifecycle.closeLocked(ps)
}

func (lc *lifecycle) closeLocked(ps *partitionState) (err error) {
	r, _ := ps.active()
	if r == nil {
		return nil
	}
	if r.Released {
		return released(*r)
	}
	if lc.integrity.originOf(ps, *r) == originStranger {
		return lc.leaveStranger(ps, *r)
	}
	// LostWrites must still know that the copy is unusable.
	ps.lifecycle.startError = cmp.Or(ps.lifecycle.startError, ps.integrity.loss())
	var gateErr error // a failing disk must not keep the service running
	if !lc.names.takenByOther(r.Name, ps.p) {
		gateErr = lc.units.closeGate(*r)
	}
	// Saving a paused server may take minutes, so only its failure counts as a stop that does not complete.
	if !ps.vacated(*r) {
		err = lc.warmSource.stopPaused(ps, *r)
	}
	ps.transition(onCloseBegun, nil) // from now on, only Open may start the service
	ps.begin(&ps.view.closing)
	defer func() { ps.finish(&ps.view.closing, err) }()
	if err != nil {
		return fmt.Errorf("close partition %s: %w", ps.p, err)
	}
	if !ps.vacated(*r) {
		if err := lc.stopAndFence(ps, *r); err != nil {
			return fmt.Errorf("close partition %s: %w", ps.p, err)
		}
		lc.markVacated(ps, *r)
	}
	if gateErr != nil {
		return fmt.Errorf("close partition %s: %w", ps.p, gateErr)
	}
	lc.names.release(r.Name, ps.p)
	ps.transition(onClosed, nil)
	ps.source.forgetListing() // free the listing, which grows with the number of files
	return nil
}

// completeRelease hands a released copy's service to its unit. An external driver closes the copy instead, because no
// agent could close that copy later. The record is marked first, so that nothing reopens the copy, and a repeated
// release repeats a close that has failed.
func (lc *lifecycle) completeRelease(ps *partitionState, r record) error {
	if lc.opts.Starts || lc.names.takenByOther(r.Name, ps.p) {
		return lc.units.releaseUnit(r)
	}
	ctx, cancel := lc.driverContext()
	defer cancel()
	if err := lc.opts.Driver.Close(ctx, ps.partition(r)); err != nil {
		return blocked("the store's driver did not close %s, so the release is incomplete: %s", r.Name, validText(err))
	}
	return nil
}

func (lc *lifecycle) stopAndFence(ps *partitionState, r record) error {
	if r.Pending != nil {
		if left, err := lc.takeovers.leaveIfTakenOver(ps, ps.reservation(cluster.MoveID(r.Identity))); left {
			return err
		}
	}
	// A file move's freeze has made the full checks, if its fence still stands. A close that fails is repeated in full.
	proven := ps.view.token != nil && *ps.view.token == ps.lifecycle.provenFreeze &&
		!isFenceToken(ps.lifecycle.provenFreeze) && !ps.files(r).inPlace()
	ps.lifecycle.provenFreeze = store.FreezeToken{}
	ctx, cancel := lc.driverContext()
	defer cancel()
	if !lc.names.takenByOther(r.Name, ps.p) {
		if err := lc.exposeIfServed(ps.files(r), proven); err != nil {
			return err
		}
		if err := lc.opts.Driver.Close(ctx, ps.partition(r)); err != nil {
			return err
		}
	}
	if err := lc.fenceAndVerify(ctx, ps, r, whyClosed, proven); err != nil || r.Files != nil {
		return err
	}
	return lc.units.undoArrival(r.Adopted)
}

// fenceAndVerify fences the copy's files and verifies that no process can still write to them. proven means that
// this has been verified behind the current fence, so that a quick check is enough.
func (lc *lifecycle) fenceAndVerify(ctx context.Context, ps *partitionState, r record, why string, proven bool) error {
	files, err := lc.opts.Driver.Files(ctx, ps.forListing(r), 0)
	if err != nil {
		return err
	}
	at := ps.files(r)
	if why == whyFrozen {
		lc.auditor.noteFreeze(ps, r, files)
	}
	if err := errors.Join(ps.source.probablyUnused(at.current(), files), lc.checkStopped(r)); err != nil {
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
