package directory

import (
	"fmt"
	"slices"

	"github.com/naradctl/naradctl-plane/internal/host/openfiles"
	"github.com/naradctl/naradctl-plane/test/planted/trigger"
)

// misjudgeFiles is mayRelyOn with a wrong fact for the affected purpose, which disables the guard that reads the fact.
// Each purpose has one call site, so a bug fires only if that call is still made.
func misjudgeFiles(affected, p purpose, f fileFacts, falsify func(*fileFacts)) error {
	right := realMayRelyOn(p, f)
	if p != affected {
		return right
	}
	if f.record != nil {
		f.record = new(*f.record)
	}
	falsify(&f)
	wrong := realMayRelyOn(p, f)
	if fmt.Sprint(wrong) != fmt.Sprint(right) {
		trigger.Fire()
	}
	return wrong
}

// misjudgeLoss is judgeLoss with a wrong fact.
func misjudgeLoss(f lossFacts, falsify func(*lossFacts)) lossFinding {
	right := realJudgeLoss(f)
	falsify(&f)
	wrong := realJudgeLoss(f)
	if (wrong.lost == nil) != (right.lost == nil) || wrong.replaced != right.replaced {
		trigger.Fire()
	}
	return wrong
}

// A manifest lists a directory whose files were deleted.
//
//planted:bug list-lost files aimed
//planted:wrap mayRelyOn
func bugListLost(p purpose, f fileFacts) error {
	return misjudgeFiles(toList, p, f, func(f *fileFacts) { f.lost = nil })
}

// A manifest lists a backup that was restored during the move.
//
//planted:bug list-replaced files aimed
//planted:wrap mayRelyOn
func bugListReplaced(p purpose, f fileFacts) error {
	return misjudgeFiles(toList, p, f, func(f *fileFacts) { f.mismatch = false })
}

// A manifest lists a restored backup once the service has started on it.
//
//planted:bug list-restarted files aimed
//planted:wrap mayRelyOn
func bugListRestarted(p purpose, f fileFacts) error {
	return misjudgeFiles(toList, p, f, func(f *fileFacts) { f.record.Replaced = 0 })
}

// A manifest lists the files of a database that has exited.
//
//planted:bug list-database-down files aimed
//planted:wrap mayRelyOn
func bugListDatabaseDown(p purpose, f fileFacts) error {
	return misjudgeFiles(toList, p, f, func(f *fileFacts) { f.serviceErr = nil })
}

// A manifest lists a restore in progress.
//
//planted:bug list-half-restored files aimed
//planted:wrap mayRelyOn
func bugListHalfRestored(p purpose, f fileFacts) error {
	return misjudgeFiles(toList, p, f, func(f *fileFacts) { f.anchorsLost = false })
}

// A manifest takes a tool that restores the files for the service.
//
//planted:bug list-in-maintenance files aimed
//planted:wrap mayRelyOn
func bugListInMaintenance(p purpose, f fileFacts) error {
	return misjudgeFiles(toList, p, f, func(f *fileFacts) { f.maintenance = false })
}

// A freeze stops a service whose data is only in its memory.
//
//planted:bug freeze-lost files aimed
//planted:wrap mayRelyOn
func bugFreezeLost(p purpose, f fileFacts) error {
	return misjudgeFiles(toFreeze, p, f, func(f *fileFacts) { f.lost = nil })
}

// A file move freezes a restored backup.
//
//planted:bug freeze-replaced files aimed
//planted:wrap mayRelyOn
func bugFreezeReplaced(p purpose, f fileFacts) error {
	return misjudgeFiles(toFreeze, p, f, func(f *fileFacts) { f.mismatch = false })
}

// A file move freezes a database that has exited.
//
//planted:bug freeze-database-down files aimed
//planted:wrap mayRelyOn
func bugFreezeDatabaseDown(p purpose, f fileFacts) error {
	return misjudgeFiles(toFreeze, p, f, func(f *fileFacts) { f.serviceErr = nil })
}

// A warm move freezes a restored backup.
//
//planted:bug cutover-replaced files aimed
//planted:wrap mayRelyOn
func bugCutoverReplaced(p purpose, f fileFacts) error {
	return misjudgeFiles(toCutOver, p, f, func(f *fileFacts) { f.mismatch = false })
}

// A move begins another attempt on a restored backup.
//
//planted:bug offer-replaced files aimed
//planted:wrap mayRelyOn
func bugOfferReplaced(p purpose, f fileFacts) error {
	return misjudgeFiles(toOffer, p, f, func(f *fileFacts) { f.mismatch = false })
}

// A move begins another attempt after its source has lost writes.
//
//planted:bug offer-lost-writes files aimed
//planted:wrap mayRelyOn
func bugOfferLostWrites(p purpose, f fileFacts) error {
	return misjudgeFiles(toOffer, p, f, func(f *fileFacts) { f.record.LostWrites = 0 })
}

// Replication starts from a restored backup.
//
//planted:bug replicate-replaced files aimed
//planted:wrap mayRelyOn
func bugReplicateReplaced(p purpose, f fileFacts) error {
	return misjudgeFiles(toReplicate, p, f, func(f *fileFacts) { f.mismatch = false })
}

// Replication starts from a server that has lost writes.
//
//planted:bug replicate-lost-writes files aimed
//planted:wrap mayRelyOn
func bugReplicateLostWrites(p purpose, f fileFacts) error {
	return misjudgeFiles(toReplicate, p, f, func(f *fileFacts) { f.record.LostWrites = 0 })
}

// A standby reconnects to a restored backup.
//
//planted:bug reconnect-replaced files aimed
//planted:wrap mayRelyOn
func bugReconnectReplaced(p purpose, f fileFacts) error {
	return misjudgeFiles(toReconnect, p, f, func(f *fileFacts) { f.mismatch = false })
}

// A service that has exited confirms its copy.
//
//planted:bug confirm-exited files aimed
//planted:wrap mayRelyOn
func bugConfirmExited(p purpose, f fileFacts) error {
	return misjudgeFiles(toProbe, p, f, func(f *fileFacts) { f.serviceErr = nil })
}

// A restore in progress confirms its copy.
//
//planted:bug confirm-restoring files aimed
//planted:wrap mayRelyOn
func bugConfirmRestoring(p purpose, f fileFacts) error {
	return misjudgeFiles(toProbe, p, f, func(f *fileFacts) { f.maintenance = false })
}

// A service whose files were deleted confirms its copy.
//
//planted:bug confirm-lost files aimed
//planted:wrap mayRelyOn
func bugConfirmLost(p purpose, f fileFacts) error {
	return misjudgeFiles(toConfirm, p, f, func(f *fileFacts) { f.lost = nil })
}

// A restored backup confirms its copy.
//
//planted:bug confirm-replaced files aimed
//planted:wrap mayRelyOn
func bugConfirmReplaced(p purpose, f fileFacts) error {
	return misjudgeFiles(toConfirm, p, f, func(f *fileFacts) { f.mismatch = false })
}

// A source forgets that its original did not start once the original is quarantined.
//
//planted:bug discard-closed files aimed
//planted:wrap mayRelyOn
func bugDiscardClosed(p purpose, f fileFacts) error {
	return misjudgeFiles(toDiscard, p, f, func(f *fileFacts) { f.startErr = nil })
}

// A later owner ignores that the partition's files were replaced.
//
//planted:bug discard-inherited files aimed
//planted:wrap mayRelyOn
func bugDiscardInherited(p purpose, f fileFacts) error {
	return misjudgeFiles(toDiscard, p, f, func(f *fileFacts) { f.record.Replaced, f.mismatch = 0, false })
}

// A later owner ignores that its directory holds other files.
//
//planted:bug discard-other-files files aimed
//planted:wrap mayRelyOn
func bugDiscardOtherFiles(p purpose, f fileFacts) error {
	return misjudgeFiles(toDiscard, p, f, func(f *fileFacts) { f.mismatch = false })
}

// A copy answers for a move that has not read it.
//
//planted:bug discard-other-copy files aimed
//planted:wrap mayRelyOn
func bugDiscardOtherCopy(p purpose, f fileFacts) error {
	return misjudgeFiles(toDiscard, p, f, func(f *fileFacts) { f.record.Identity = 0 })
}

// A server that is frozen in memory answers before it is known to have survived.
//
//planted:bug discard-paused files aimed
//planted:wrap mayRelyOn
func bugDiscardPaused(p purpose, f fileFacts) error {
	return misjudgeFiles(toDiscard, p, f, func(f *fileFacts) { f.freezesInMemory = false })
}

// A standby is discarded although its source has lost writes.
//
//planted:bug discard-lost-writes files aimed
//planted:wrap mayRelyOn
func bugDiscardLostWrites(p purpose, f fileFacts) error {
	return misjudgeFiles(toDiscard, p, f, func(f *fileFacts) { f.record.LostWrites = 0 })
}

// A later freeze hides that the files were replaced.
//
//planted:bug discard-moved-on files aimed
//planted:wrap mayRelyOn
func bugDiscardMovedOn(p purpose, f fileFacts) error {
	return misjudgeFiles(toDiscard, p, f, func(f *fileFacts) { f.record.Replaced = 0 })
}

// An original that cannot be read counts as only stopped.
//
//planted:bug discard-unreadable files aimed
//planted:wrap mayRelyOn
func bugDiscardUnreadable(p purpose, f fileFacts) error {
	return misjudgeFiles(toDiscard, p, f, func(f *fileFacts) { f.unreadable = nil })
}

// A move's copy is discarded although a database's directory is empty.
//
//planted:bug discard-empty files aimed
//planted:wrap mayRelyOn
func bugDiscardEmpty(p purpose, f fileFacts) error {
	return misjudgeFiles(toDiscard, p, f, func(f *fileFacts) { f.empty = false })
}

// A move's copy is discarded although the original's files were deleted.
//
//planted:bug discard-lost files aimed
//planted:wrap mayRelyOn
func bugDiscardLost(p purpose, f fileFacts) error {
	return misjudgeFiles(toDiscard, p, f, func(f *fileFacts) { f.lost = nil })
}

// A move's copy is discarded before the original is served again.
//
//planted:bug discard-stopped files aimed
//planted:wrap mayRelyOn
func bugDiscardStopped(p purpose, f fileFacts) error {
	return misjudgeFiles(toDiscard, p, f, func(f *fileFacts) { f.serving = true })
}

// A move's copy is discarded although the service has just exited.
//
//planted:bug discard-exited files aimed
//planted:wrap mayRelyOn
func bugDiscardExited(p purpose, f fileFacts) error {
	return misjudgeFiles(toDiscard, p, f, func(f *fileFacts) { f.serviceErr = nil })
}

// A move's copy is discarded during a restore.
//
//planted:bug discard-restoring files aimed
//planted:wrap mayRelyOn
func bugDiscardRestoring(p purpose, f fileFacts) error {
	return misjudgeFiles(toDiscard, p, f, func(f *fileFacts) { f.maintenance = false })
}

// An original that does not start counts as only stopped.
//
//planted:bug discard-no-start files aimed
//planted:wrap mayRelyOn
func bugDiscardNoStart(p purpose, f fileFacts) error {
	return misjudgeFiles(toDiscard, p, f, func(f *fileFacts) { f.startErr = nil })
}

// An original whose service keeps exiting counts as only stopped.
//
//planted:bug discard-crash-loop files aimed
//planted:wrap mayRelyOn
func bugDiscardCrashLoop(p purpose, f fileFacts) error {
	return misjudgeFiles(toDiscard, p, f, func(f *fileFacts) { f.exits = 0 })
}

// A move's copy is discarded in favor of a restored backup.
//
//planted:bug discard-replaced files aimed
//planted:wrap mayRelyOn
func bugDiscardReplaced(p purpose, f fileFacts) error {
	return misjudgeFiles(toDiscard, p, f, func(f *fileFacts) { f.mismatch = false })
}

// A stopped service moves without its files.
//
//planted:bug down-lost files aimed
//planted:wrap mayRelyOn
func bugDownLost(p purpose, f fileFacts) error {
	return misjudgeFiles(toMoveDown, p, f, func(f *fileFacts) { f.lost = nil })
}

// A stopped database moves with older files than it ran on.
//
//planted:bug down-replaced files aimed
//planted:wrap mayRelyOn
func bugDownReplaced(p purpose, f fileFacts) error {
	return misjudgeFiles(toMoveDown, p, f, func(f *fileFacts) { f.mismatch = false })
}

// A stopped service moves with a backup on which it has never started.
//
//planted:bug down-untried files aimed
//planted:wrap mayRelyOn
func bugDownUntried(p purpose, f fileFacts) error {
	return misjudgeFiles(toMoveDown, p, f, func(f *fileFacts) { f.record.Untried = false })
}

// A stopped service moves with none of the files that it ran on.
//
//planted:bug down-lost-anchors files aimed
//planted:wrap mayRelyOn
func bugDownLostAnchors(p purpose, f fileFacts) error {
	return misjudgeFiles(toMoveDown, p, f, func(f *fileFacts) { f.anchorsLost = false })
}

// A stopped database moves without its data files.
//
//planted:bug down-without-data files aimed
//planted:wrap mayRelyOn
func bugDownWithoutData(p purpose, f fileFacts) error {
	return misjudgeFiles(toMoveDown, p, f, func(f *fileFacts) { f.dataMissing = false })
}

// A server that exited while frozen in memory moves without its last writes.
//
//planted:bug down-after-cutover files aimed
//planted:wrap mayRelyOn
func bugDownAfterCutover(p purpose, f fileFacts) error {
	return misjudgeFiles(toMoveDown, p, f, func(f *fileFacts) { f.freezesInMemory = false })
}

// A service starts on the directory that a deletion has left.
//
//planted:bug start-emptied files aimed
//planted:wrap mayRelyOn
func bugStartEmptied(p purpose, f fileFacts) error {
	return misjudgeFiles(toStart, p, f, func(f *fileFacts) { f.emptied = false })
}

// A start hides that the files were rolled back.
//
//planted:bug trust-replaced files aimed
//planted:wrap mayRelyOn
func bugTrustReplaced(p purpose, f fileFacts) error {
	return misjudgeFiles(toKeepTrust, p, f, func(f *fileFacts) { f.mismatch = false })
}

// A start hides that every sampled file has gone.
//
//planted:bug trust-lost-anchors files aimed
//planted:wrap mayRelyOn
func bugTrustLostAnchors(p purpose, f fileFacts) error {
	return misjudgeFiles(toKeepTrust, p, f, func(f *fileFacts) { f.anchorsLost = false })
}

// A start trusts inode numbers without birth times.
//
//planted:bug trust-untimed files aimed
//planted:wrap mayRelyOn
func bugTrustUntimed(p purpose, f fileFacts) error {
	return misjudgeFiles(toKeepTrust, p, f, func(f *fileFacts) { f.record.Files = nil })
}

// A missing directory is no loss.
//
//planted:bug loss-missing files aimed
//planted:wrap judgeLoss
func bugLossMissing(f lossFacts) lossFinding {
	return misjudgeLoss(f, func(f *lossFacts) { f.missing = false })
}

// New files in an emptied directory end the loss.
//
//planted:bug loss-forgotten files aimed
//planted:wrap judgeLoss
func bugLossForgotten(f lossFacts) lossFinding {
	return misjudgeLoss(f, func(f *lossFacts) { f.emptied = false })
}

// An empty directory in the place of the copy's is no loss.
//
//planted:bug loss-displaced files aimed
//planted:wrap judgeLoss
func bugLossDisplaced(f lossFacts) lossFinding {
	return misjudgeLoss(f, func(f *lossFacts) { f.otherDirectory = false })
}

// Writes to deleted data files are no loss.
//
//planted:bug loss-deleted-data files aimed
//planted:wrap judgeLoss
func bugLossDeletedData(f lossFacts) lossFinding {
	return misjudgeLoss(f, func(f *lossFacts) { f.writesDeletedData = false })
}

// The driver's report of missing data is no loss.
//
//planted:bug loss-driver files aimed
//planted:wrap judgeLoss
func bugLossDriver(f lossFacts) lossFinding {
	return misjudgeLoss(f, func(f *lossFacts) { f.dataGone = false })
}

// A directory that is emptied during a move raises no suspicion.
//
//planted:bug suspect-listed files aimed
//planted:wrap judgeLoss
func bugSuspectListed(f lossFacts) lossFinding {
	return misjudgeLoss(f, func(f *lossFacts) { f.listedData = false })
}

// An open, deleted file in an empty directory raises no suspicion.
//
//planted:bug suspect-open-file files aimed
//planted:wrap judgeLoss
func bugSuspectOpenFile(f lossFacts) lossFinding {
	return misjudgeLoss(f, func(f *lossFacts) { f.opensDeletedFiles = false })
}

// A process that has taken the place of the service's first one counts as no interruption.
//
//planted:bug successor-trusted files aimed
//planted:wrap partitionState.uninterrupted
func bugSuccessorTrusted(ps *partitionState) bool {
	wrong := ps.integrity.loss() == nil && slices.ContainsFunc(ps.service.servers, openfiles.Process.Runs)
	if wrong != ps.realUninterrupted() {
		trigger.Fire()
	}
	return wrong
}
