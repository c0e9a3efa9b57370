package directory

import (
	"cmp"
	"errors"
	"fmt"

	"github.com/naradctl/naradctl-plane/internal/cluster"
	"github.com/naradctl/naradctl-plane/internal/cmdline"
)

// This file answers one question: are the active copy's files still those that a move has read or delivered? The answer
// decides whether the only other copy may be overwritten or deleted (invariant I9). Every function here is pure.
//
// The agent cannot know who changed a service's files, so the rule separates evidence from suspicion:
//
//   - Evidence of a loss is reported as damage, and keeps a service down. Neither a running process nor a probe
//     disproves a loss, because a service keeps answering from memory. See judgeLoss.
//   - A restored backup can only be suspected. The service may run normally on it, but a move's copy or an old copy on
//     another node may be newer. A suspicion retains those copies, and blocks a move that would overwrite them. A
//     suspicion never prevents a start or affects a later move.
//   - An outdated directory or a stranger's at an adopted path is neither started nor moved. See judgeOrigin.

// purpose names the operation for which a caller relies on the files.
type purpose int

const (
	toOffer     purpose = iota // begin an attempt of a move
	toList                     // send a manifest, which the destination mirrors
	toFreeze                   // stop the service for a file move
	toReplicate                // prepare the service for a standby
	toReconnect                // let a standby take over whatever the server has now
	toCutOver                  // stop the writes for a warm move
	toProbe                    // take the service's answer to a probe as evidence; precedes toConfirm
	toConfirm                  // let an earlier owner delete its old copy
	toDiscard                  // let the destination of an ended move delete its copy
	toMoveDown                 // admit a move of a service that is down
	toStart                    // start the service, which mayStart has allowed
	toKeepTrust                // start the service without recording a replacement of its files
	toTouch                    // change the fence, the unit or the service at the copy's path
)

var (
	errNotServing = errors.New("its service is stopped, or frozen for a move")
	// errReplaced is the definite answer that the other copy may have data that the active copy lacks.
	errReplaced = errors.New("its files were replaced after the move, so the old copy may be newer")
)

// fileFacts is the input of mayRelyOn.
type fileFacts struct {
	partition cluster.PartitionID
	record    *record        // nil without an active copy, which only toConfirm and toDiscard accept
	move      cluster.MoveID // the move whose other copy is at stake, or zero
	directory string         // the unfenced path

	external        bool // the driver runs the service itself; see Options.Starts
	knowsFiles      bool // the driver names the anchors
	replicates      bool
	freezesInMemory bool
	imported        bool // see cluster.Topic.Imported; gathered only for toStart

	// The remaining facts take I/O or ps.opMu. observeFiles gathers each only for the purposes that read it.
	origin      origin
	lost        error // see judgeLoss
	mismatch    bool  // the files do not match their fingerprint
	anchorsLost bool
	dataMissing bool   // the server had data files, and its driver no longer finds them
	emptied     bool   // the directory is the one whose files were deleted
	location    string // the current path, which may be the fenced one; empty and unreadable describe it
	empty       bool
	unreadable  error

	serving       bool  // the service should answer now
	uninterrupted bool  // the service's first process still runs
	serverRuns    bool  // a search has found a server
	serviceErr    error // the service has exited, or its driver does not answer
	startErr      error // the result of the latest start
	exits         int   // consecutive exits soon after a start
	maintenance   bool
}

// mayRelyOn is the one rule for relying on the files of an active copy. It returns nil or the reason for a refusal, and
// testdata/files.md is its table.
func mayRelyOn(p purpose, f fileFacts) error {
	if err := f.checkOrigin(); err != nil {
		if p == toDiscard { // the destination keeps its copy, and asks again
			return unusable(err)
		}
		return err
	}
	switch p {
	case toTouch:
		return nil
	case toOffer, toReplicate:
		return cmp.Or(f.checkNoLostWrites(), f.checkNotReplaced(f.move))
	case toList:
		return f.checkCopyable()
	case toFreeze:
		return cmp.Or(f.checkCopyable(), f.checkNotReplaced(f.move))
	case toReconnect, toCutOver: // a loss is no obstacle: a standby gets the data from the service, not from its files
		return f.checkNotReplaced(f.move)
	case toProbe:
		return f.checkServed()
	case toConfirm:
		return cmp.Or(f.lost, f.checkSupersedes())
	case toDiscard:
		if err := f.checkHistory(); err != nil {
			return err
		}
		return cmp.Or(f.checkOriginal(), f.checkSupersedes())
	case toMoveDown:
		return f.checkIntact()
	case toStart:
		// The service would look healthy on the directory that a deletion has left. One that still runs is left alone.
		if f.emptied && !f.serverRuns {
			return blocked("the files in %s were deleted, so the service of %s is not restarted", f.directory,
				f.record.Name)
		}
		return f.checkShardPresent()
	case toKeepTrust:
		// The agent has not seen the service run for some time, so the file system must prove the files' identity.
		proven := !f.mismatch && f.record.Files.timed() && (f.external || !f.anchorsLost)
		if !proven && !f.record.Frozen {
			return errReplaced
		}
		return nil
	}
	return cluster.Errorf(cluster.ReasonBug, "no rule covers purpose %d", p)
}

// sameFiles reports whether the files match their fingerprint. Fenced files always do, because their path is not the
// operator's to use.
func (f fileFacts) sameFiles() bool { return f.record.Frozen || !f.mismatch }

// supersedesCopyOf reports whether the active copy descends from what a move has read or delivered.
func (f fileFacts) supersedesCopyOf(move cluster.MoveID) bool {
	return move == 0 || move > f.record.Replaced && f.sameFiles()
}

// checkSupersedes returns errReplaced if the move's other copy must be retained.
func (f fileFacts) checkSupersedes() error {
	if f.record == nil || !f.supersedesCopyOf(f.move) {
		return errReplaced
	}
	return nil
}

// checkNotReplaced blocks a move that began on other files, because it would overwrite the destination's copy.
func (f fileFacts) checkNotReplaced(move cluster.MoveID) error {
	if f.supersedesCopyOf(move) {
		return nil
	}
	return needsCancel("the files in %s were deleted or replaced during the move, so the destination's copy may be "+
		"newer (to end the move and keep that copy: %s)", f.directory, cmdline.MoveCancel.With(f.record.Name))
}

// checkNoLostWrites blocks a move in whose freeze the source has lost writes. The next attempt would overwrite the
// standby.
func (f fileFacts) checkNoLostWrites() error {
	if f.move == 0 || f.record.LostWrites != f.move {
		return nil
	}
	return needsCancel("the server exited during the freeze and restarted from its files, so the destination's copy "+
		"may have writes that the server lacks (to end the move and keep that copy: %s)",
		cmdline.MoveCancel.With(f.record.Name))
}

// checkCopyable blocks a file move of files that are gone or replaced. A manifest would make the destination delete its
// copy too, and a freeze would stop a service that may have the only data in memory.
func (f fileFacts) checkCopyable() error {
	if f.lost != nil {
		return blocked("%s, so the destination keeps what it has copied", validText(f.lost))
	}
	return cmp.Or(f.checkNotReplaced(f.record.LastMove), f.checkNotRestoring())
}

// openToRestore reports whether only a running service rules out a restore in progress. The fingerprint shows a restore
// late: a tool reaches an anchor after other files, and sets a file's time last. A built-in driver's server is suspect
// whenever it is down, unless an operator moves it in that state. Other services may move while down, so they are
// suspect only if all sampled entries are gone.
func (f fileFacts) openToRestore() bool {
	switch r := f.record; {
	case r.Frozen || r.Released || r.Files == nil || f.external || f.uninterrupted:
		return false
	case f.knowsFiles:
		return !r.movesWhileDown(r.LastMove)
	}
	return f.anchorsLost
}

// checkNotRestoring returns an error while a restore may be in progress. During maintenance a running process may be
// the restoring tool, which only a built-in driver can tell from its server.
func (f fileFacts) checkNotRestoring() error {
	if f.openToRestore() && (f.serviceErr != nil || f.maintenance && !f.knowsFiles) {
		return fmt.Errorf("the service of %s is down or in maintenance, and the files in %s may be half restored",
			f.record.Name, f.directory)
	}
	return nil
}

// checkServed returns nil if the service runs now, and not during a restore.
func (f fileFacts) checkServed() error {
	if !f.serving {
		return errNotServing
	}
	return cmp.Or(f.serviceErr, f.checkNotRestoring())
}

// checkHistory returns nil if the active copy is the one that the move has read, and its record has nothing against
// discarding the move's copy. Only the latest loss of writes is recorded, so it counts for earlier moves too.
func (f fileFacts) checkHistory() error {
	r := f.record
	arrivedLater := r != nil && cluster.MoveID(r.Identity) > f.move
	switch {
	case r == nil && f.startErr != nil: // closed since, as when its topic is deleted
		return unusable(f.startErr)
	case arrivedLater && r.Replaced >= f.move: // inherited from an earlier owner
		return errReplaced
	case arrivedLater && !f.sameFiles(): // its disk may yet be mounted
		return unusable(errors.New("its directory holds other files"))
	case r == nil || cluster.MoveID(r.Identity) >= f.move:
		return cluster.NotFound("the copy of partition %s that move %d read is gone", f.partition, f.move)
	case r.Frozen && r.Replicating == f.move && f.freezesInMemory:
		return blocked("%v", stillFrozen(*r))
	case r.LostWrites >= f.move, r.Frozen && r.Replaced >= f.move: // a later move may have taken the copy away
		return errReplaced
	}
	return nil
}

// checkOriginal returns nil if the active copy is served. The record proves nothing, because the files may be on
// another disk, and only a running service shows that they are usable.
func (f fileFacts) checkOriginal() error {
	if f.record.Released || f.record.Stranded != nil {
		return nil // the agent does not run these services
	}
	if err := f.checkPresent(); err != nil {
		return unusable(err)
	}
	switch err := f.checkServed(); {
	case err == nil:
		return nil
	case f.startErr != nil:
		return unusable(f.startErr)
	case f.exits > 1:
		return unusable(err)
	default:
		return blocked("%s is not served: %v", f.record.Name, err)
	}
}

// checkShardPresent refuses to open an imported shard whose files are gone. The driver contract forbids that too, but
// most engines create a new database by default. A service that the agent has run before is left to judgeLoss, because
// such a service may empty its own directory.
func (f fileFacts) checkShardPresent() error {
	r := f.record
	hadFiles := r.Files == nil && (r.Adopted != "" || r.Arrival != "") && !r.RunsEmpty || f.external && f.anchorsLost
	if !f.imported || !hadFiles || !f.empty {
		return nil
	}
	return blocked("%s is missing or empty, so the imported shard %s is not opened: mount its disk, or restore a "+
		"backup with %q", f.directory, r.Name,
		cmdline.StoreReplace.With(r.Name, "--node", "NODE", "--dir", "DIRECTORY"))
}

// checkPresent returns an error if the files are lost or cannot be read.
func (f fileFacts) checkPresent() error {
	if f.empty && !f.external && f.replicates { // a built-in driver always keeps its state there
		return fmt.Errorf("%s is empty", f.location)
	}
	return cmp.Or(f.unreadable, f.lost)
}

func unusable(cause error) error {
	return cluster.Errorf(cluster.ReasonCorrupt, "the original is missing or does not start: %v", cause)
}

// checkIntact returns why the files of a service that is down must not move.
func (f fileFacts) checkIntact() error {
	var why string
	switch r := f.record; {
	case f.lost != nil:
		why = validText(f.lost)
	case r.Untried || f.mismatch || f.anchorsLost:
		why = fmt.Sprintf("the files in %s were replaced since it last ran, and may be incomplete", f.directory)
	case f.dataMissing:
		why = fmt.Sprintf("the files with its data are missing from %s", f.directory)
	case r.Frozen && r.Replicating != 0 && f.freezesInMemory:
		why = "it exited during the freeze of a warm move, so its files may lack writes"
	default:
		return nil
	}
	return needsCancel("%s cannot move while its service is down: %s; get the service to start on this host first, "+
		"or restore a backup (see docs/runbooks/lost-database.md)", f.record.Name, why)
}

// lossFacts is the input of judgeLoss. The zero value describes a copy that has lost nothing.
type lossFacts struct {
	directory  string
	external   bool
	exited     bool
	wasLost    bool // the previous check has found a loss
	runsEmpty  bool // see record.RunsEmpty
	listedData bool // a move's latest manifest had files

	missing bool // the directory is neither at its path nor fenced
	emptied bool // the directory is the one whose files were deleted

	// The remaining facts are gathered only for an open copy, and only until one of them decides; see observeLoss.
	empty             bool
	otherDirectory    bool // the fingerprint describes another directory
	writesDeletedData bool
	dataGone          bool // the anchors are lost, and the driver no longer finds the data
	anchorsLost       bool
	opensDeletedFiles bool
}

// lossFinding is the answer of judgeLoss: the evidence of a loss, if any, and the fields to set in the record.
type lossFinding struct {
	lost                         error
	emptied, runsEmpty, replaced bool
}

// judgeLoss decides whether the files are lost. testdata/files.md has its table.
func judgeLoss(f lossFacts) lossFinding {
	switch {
	case f.missing:
		return lossFinding{lost: fmt.Errorf("the directory %s is missing", f.directory)}
	case f.emptied:
		return lossFinding{lost: filesDeleted(f.directory)}
	case f.displaced() && f.exited: // not recorded, because whatever appears in the directory is an operator's restore
		return lossFinding{lost: filesDeleted(f.directory)}
	case f.displaced(), f.writesDeletedData, f.dataGone:
		return lossFinding{lost: filesDeleted(f.directory), emptied: true}
	case f.newlyEmpty():
		// This may be a deletion, which matters if a move has copied files or the service uses deleted files.
		return lossFinding{runsEmpty: true, replaced: f.listedData || f.opensDeletedFiles}
	}
	return lossFinding{}
}

// displaced reports whether an empty directory has taken the place of the copy's.
func (f lossFacts) displaced() bool { return f.empty && (f.wasLost || f.otherDirectory) }

// newlyEmpty reports whether a directory that had files is empty for the first time. A service that empties its
// directory again is assumed to work off a queue, which could otherwise never move.
func (f lossFacts) newlyEmpty() bool {
	return f.empty && !f.external && !f.runsEmpty && (f.listedData || f.anchorsLost)
}

func filesDeleted(dir string) error { return fmt.Errorf("the files in %s were deleted", dir) }
