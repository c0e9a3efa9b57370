package directory

import (
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"time"

	"go.uber.org/zap"

	"github.com/naradctl/naradctl-plane/driver"
	"github.com/naradctl/naradctl-plane/internal/host/fstree"
	"github.com/naradctl/naradctl-plane/transfer/store"
)

// A standby at a chosen path runs unfenced in an operator's directory. The operator may restore a backup into it, or
// promote it by hand, above all when the source has died. Invariant I9: the directory is fenced and deleted only on
// evidence that it still holds the standby. Otherwise the files stay in place, and can replace a lost partition.

// takeoverCheck tells a move's copy at a chosen path from an operator's files. Code that stops, fences or adopts such a
// path must ask it first. Its only state is the modification time of the standby's marker.
type takeoverCheck struct{ *base }

// pollCoverage is how long a poll accounts for the changes in a standby's directory. Polls are about a second apart.
// Tests extend the time.
var pollCoverage = 5 * time.Second

// takenOver reports whether a reserved path holds anything that is not known to be the move's.
func (tc *takeoverCheck) takenOver(ps *partitionState, c *pathReservation) bool {
	if c.displaced() {
		return true
	}
	if !c.holdsData() {
		return false
	}
	var polled string // the file whose modification time says when the standby was last in the driver's hands
	switch r, _ := ps.active(); {
	case ps.holdsStandby(staged(c.Move)):
		polled = standbyName
	case r == nil || r.Identity != store.Identity(c.Move):
		return true // the move's copy is fenced, or was left to the operator earlier
	case r.Arrival == arrivedRead || r.Arrival == arrivedFiles:
		// Install exposes the copy for its check. If the copy is fenced instead, the path holds someone else's files.
		fenced, _ := os.ReadDir(c.files().away)
		return len(fenced) > 0
	default:
		polled = recordName
	}
	p := ps.partition(c.record())
	if ours, known := tc.opts.hooks().RecognizeStandby(p); known {
		return !ours
	}
	info, err := os.Stat(filepath.Join(ps.activeDir(), polled))
	return err != nil || !tc.unchangedSince(p, info.ModTime().Add(pollCoverage))
}

// holdsData reports whether the path is an unfenced directory with entries. One that cannot be read may have some.
func (c *pathReservation) holdsData() bool {
	if !c.files().inPlace() {
		return false
	}
	entries, err := os.ReadDir(c.Path)
	return err != nil || slices.ContainsFunc(entries, func(e fs.DirEntry) bool {
		return !isFenceEntry(c.Path, e.Name())
	})
}

// unchangedSince reports whether no entry that the driver cares about was created, changed or renamed after t.
func (tc *takeoverCheck) unchangedSince(p driver.Partition, t time.Time) bool {
	ctx, cancel := tc.driverContext()
	defer cancel()
	use, err := tc.opts.Driver.Files(ctx, p, 0)
	return err == nil && walk(p.Directory, use, func(_ string, info fstree.Info) error {
		if !info.Mode.IsDir() && info.ChangeTime.Time().After(t) {
			return errors.New("changed")
		}
		return nil
	}) == nil
}

// notePoll records a poll of a standby that began at the given time. After a gap, during which anything may have been
// put in the directory, a poll counts only if the standby is following its source.
func (tc *takeoverCheck) notePoll(ps *partitionState, began time.Time, ready bool) {
	marker := filepath.Join(ps.activeDir(), standbyName)
	info, err := os.Stat(marker)
	if err == nil && (ready || began.Sub(info.ModTime()) <= pollCoverage) {
		err = os.Chtimes(marker, time.Time{}, time.Now())
	}
	if err != nil {
		tc.log.Warn("cannot record the poll of a standby", zap.Stringer("partition", ps.p), zap.Error(err))
	}
}

// leaveIfTakenOver reports whether the copy of a move that has not flipped must not be stopped and fenced.
func (tc *takeoverCheck) leaveIfTakenOver(ps *partitionState, c *pathReservation) (bool, error) {
	if c == nil || !tc.takenOver(ps, c) {
		return false, nil
	}
	tc.log.Warn("the directory of a move holds files that are not known to be its copy, and is left alone",
		zap.String("partition", c.Name), zap.String("directory", c.Path))
	if tc.opts.Starts {
		return true, nil // such a driver would stop whichever server runs there
	}
	ctx, cancel := tc.driverContext()
	defer cancel()
	return true, tc.opts.Driver.Close(ctx, ps.partition(c.record()))
}
