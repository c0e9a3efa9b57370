package directory

import "github.com/naradctl/naradctl-plane/test/planted/trigger"

// misjudge is mayStart with one wrong fact for the affected trigger, which disables the guard that reads the fact.
func misjudge(affected, t startTrigger, f startFacts, falsify func(*startFacts)) (verdict, error) {
	right, err := realMayStart(t, f)
	if t != affected || f.record == nil {
		return right, err
	}
	f.record = new(*f.record)
	falsify(&f)
	wrong, err := realMayStart(t, f)
	if wrong != right {
		trigger.Fire()
	}
	return wrong, err
}

// Open reports success for a partition that has no copy.
//
//planted:bug open-without-copy start aimed
//planted:wrap mayStart
func bugOpenWithoutCopy(t startTrigger, f startFacts) (verdict, error) {
	if f.record != nil {
		return realMayStart(t, f)
	}
	trigger.Fire()
	return verdictIgnore, nil
}

// Open starts a copy whose flip is not confirmed.
//
//planted:bug open-before-flip start aimed
//planted:wrap mayStart
func bugOpenBeforeFlip(t startTrigger, f startFacts) (verdict, error) {
	return misjudge(byReconcile, t, f, func(f *startFacts) { f.record.Pending = nil })
}

// Open starts a stranded copy.
//
//planted:bug open-stranded start aimed
//planted:wrap mayStart
func bugOpenStranded(t startTrigger, f startFacts) (verdict, error) {
	return misjudge(byReconcile, t, f, func(f *startFacts) { f.record.Stranded = nil })
}

// Open starts a frozen copy.
//
//planted:bug open-frozen start aimed
//planted:wrap mayStart
func bugOpenFrozen(t startTrigger, f startFacts) (verdict, error) {
	return misjudge(byReconcile, t, f, func(f *startFacts) { f.state = stateClosed })
}

// Open starts a service that is already served.
//
//planted:bug open-twice start aimed
//planted:wrap mayStart
func bugOpenTwice(t startTrigger, f startFacts) (verdict, error) {
	return misjudge(byReconcile, t, f, func(f *startFacts) { f.state = stateClosed })
}

// Open starts a released service.
//
//planted:bug open-released start aimed
//planted:wrap mayStart
func bugOpenReleased(t startTrigger, f startFacts) (verdict, error) {
	return misjudge(byReconcile, t, f, func(f *startFacts) { f.record.Released = false })
}

// Open starts a unit that systemd is starting or stopping.
//
//planted:bug open-busy-unit start aimed
//planted:wrap mayStart
func bugOpenBusyUnit(t startTrigger, f startFacts) (verdict, error) {
	return misjudge(byReconcile, t, f, func(f *startFacts) { f.unitBusy = false })
}

// Open starts a unit that its administrator has stopped.
//
//planted:bug open-stopped-unit start aimed
//planted:wrap mayStart
func bugOpenStoppedUnit(t startTrigger, f startFacts) (verdict, error) {
	return misjudge(byReconcile, t, f, func(f *startFacts) { f.unitStopped = false })
}

// Open starts a stopped unit during maintenance.
//
//planted:bug open-unit-in-maintenance start aimed
//planted:wrap mayStart
func bugOpenUnitInMaintenance(t startTrigger, f startFacts) (verdict, error) {
	return misjudge(byReconcile, t, f, func(f *startFacts) { f.maintenance = false })
}

// Open restarts a service during maintenance.
//
//planted:bug open-in-maintenance start aimed
//planted:wrap mayStart
func bugOpenInMaintenance(t startTrigger, f startFacts) (verdict, error) {
	return misjudge(byReconcile, t, f, func(f *startFacts) { f.maintenance = false })
}

// Open starts containers that their user is replacing.
//
//planted:bug open-taken-down start aimed
//planted:wrap mayStart
func bugOpenTakenDown(t startTrigger, f startFacts) (verdict, error) {
	return misjudge(byReconcile, t, f, func(f *startFacts) { f.takenDown = false })
}

// Open ignores the restart backoff.
//
//planted:bug open-in-backoff start aimed
//planted:wrap mayStart
func bugOpenInBackoff(t startTrigger, f startFacts) (verdict, error) {
	return misjudge(byReconcile, t, f, func(f *startFacts) { f.now = f.service.due })
}

// A closed copy starts without the controllers.
//
//planted:bug resume-closed start aimed
//planted:wrap mayStart
func bugResumeClosed(t startTrigger, f startFacts) (verdict, error) {
	return misjudge(byOffline, t, f, func(f *startFacts) { f.fenced = false })
}

// A copy that is not resumable starts without the controllers.
//
//planted:bug resume-released start aimed
//planted:wrap mayStart
func bugResumeReleased(t startTrigger, f startFacts) (verdict, error) {
	return misjudge(byOffline, t, f, func(f *startFacts) { f.record.Released = false })
}

// A restarted agent starts a copy whose flip is not confirmed.
//
//planted:bug fence-before-flip start aimed
//planted:wrap mayStart
func bugFenceBeforeFlip(t startTrigger, f startFacts) (verdict, error) {
	return misjudge(byAgentRestart, t, f, func(f *startFacts) { f.record.Pending = nil })
}

// A restarted agent forgets a freeze.
//
//planted:bug fence-frozen start aimed
//planted:wrap mayStart
func bugFenceFrozen(t startTrigger, f startFacts) (verdict, error) {
	return misjudge(byAgentRestart, t, f, func(f *startFacts) { f.record.Frozen = false })
}

// OpenFrozen restarts the exited service of an open copy.
//
//planted:bug fence-exited start aimed
//planted:wrap mayStart
func bugFenceExited(t startTrigger, f startFacts) (verdict, error) {
	return misjudge(byAgentRestart, t, f, func(f *startFacts) { f.state = stateClosed })
}

// OpenFrozen starts a service that it should freeze.
//
//planted:bug fence-with-handoff start aimed
//planted:wrap mayStart
func bugFenceWithHandoff(t startTrigger, f startFacts) (verdict, error) {
	return misjudge(byAgentRestart, t, f, func(f *startFacts) { f.otherToken = false })
}

// A restarted agent starts a copy that has a newer owner.
//
//planted:bug fence-yielded start aimed
//planted:wrap mayStart
func bugFenceYielded(t startTrigger, f startFacts) (verdict, error) {
	return misjudge(byAgentRestart, t, f, func(f *startFacts) { f.record.YieldedTo = "" })
}

// A restarted agent starts a unit that its administrator has stopped.
//
//planted:bug fence-stopped-unit start aimed
//planted:wrap mayStart
func bugFenceStoppedUnit(t startTrigger, f startFacts) (verdict, error) {
	return misjudge(byAgentRestart, t, f, func(f *startFacts) { f.unitStopped = false })
}

// A late thaw starts a copy that has moved away.
//
//planted:bug thaw-closed start aimed
//planted:wrap mayStart
func bugThawClosed(t startTrigger, f startFacts) (verdict, error) {
	return misjudge(byThaw, t, f, func(f *startFacts) { f.state = stateOpen })
}

// A thaw starts a service that was not frozen.
//
//planted:bug thaw-unfrozen start aimed
//planted:wrap mayStart
func bugThawUnfrozen(t startTrigger, f startFacts) (verdict, error) {
	return misjudge(byThaw, t, f, func(f *startFacts) { f.record.Frozen = true })
}

// A late thaw ends the freeze of a later handoff.
//
//planted:bug thaw-later-freeze start aimed
//planted:wrap mayStart
func bugThawLaterFreeze(t startTrigger, f startFacts) (verdict, error) {
	return misjudge(byThaw, t, f, func(f *startFacts) { f.otherToken = false })
}

// A thaw starts a service that was stopped for maintenance.
//
//planted:bug thaw-in-maintenance start aimed
//planted:wrap mayStart
func bugThawInMaintenance(t startTrigger, f startFacts) (verdict, error) {
	return misjudge(byThaw, t, f, func(f *startFacts) { f.maintenance = false })
}

// A thaw starts a stranded copy.
//
//planted:bug thaw-stranded start aimed
//planted:wrap mayStart
func bugThawStranded(t startTrigger, f startFacts) (verdict, error) {
	return misjudge(byThaw, t, f, func(f *startFacts) { f.record.Stranded = nil })
}

// Restart accepts the partition of an external driver.
//
//planted:bug restart-external start aimed
//planted:wrap mayStart
func bugRestartExternal(t startTrigger, f startFacts) (verdict, error) {
	return misjudge(byOperator, t, f, func(f *startFacts) { f.external = false })
}

// Restart starts a released service.
//
//planted:bug restart-released start aimed
//planted:wrap mayStart
func bugRestartReleased(t startTrigger, f startFacts) (verdict, error) {
	return misjudge(byOperator, t, f, func(f *startFacts) { f.record.Released = false })
}

// Restart starts a closed copy.
//
//planted:bug restart-closed start aimed
//planted:wrap mayStart
func bugRestartClosed(t startTrigger, f startFacts) (verdict, error) {
	return misjudge(byOperator, t, f, func(f *startFacts) { f.state = stateOpen })
}

// Restart starts a frozen copy.
//
//planted:bug restart-frozen start aimed
//planted:wrap mayStart
func bugRestartFrozen(t startTrigger, f startFacts) (verdict, error) {
	return misjudge(byOperator, t, f, func(f *startFacts) { f.record.Frozen = false })
}

// Restart stops a server whose data is only in its memory.
//
//planted:bug restart-without-files start aimed
//planted:wrap mayStart
func bugRestartWithoutFiles(t startTrigger, f startFacts) (verdict, error) {
	return misjudge(byOperator, t, f, func(f *startFacts) { f.lostFiles = nil })
}

// Restart starts a service whose files may be half restored.
//
//planted:bug restart-in-maintenance start aimed
//planted:wrap mayStart
func bugRestartInMaintenance(t startTrigger, f startFacts) (verdict, error) {
	return misjudge(byOperator, t, f, func(f *startFacts) { f.mayBeRestoring = false })
}

// Restart removes containers that it cannot reproduce.
//
//planted:bug restart-edited start aimed
//planted:wrap mayStart
func bugRestartEdited(t startTrigger, f startFacts) (verdict, error) {
	return misjudge(byOperator, t, f, func(f *startFacts) { f.notRecreatable = nil })
}

// Open retries a failed start during maintenance.
//
//planted:bug open-retry start aimed
//planted:wrap mayStart
func bugOpenRetry(t startTrigger, f startFacts) (verdict, error) {
	return misjudge(byReconcile, t, f, func(f *startFacts) { f.mayBeRestoring = false })
}

// A restarted agent retries a failed start during maintenance.
//
//planted:bug fence-retry start aimed
//planted:wrap mayStart
func bugFenceRetry(t startTrigger, f startFacts) (verdict, error) {
	return misjudge(byAgentRestart, t, f, func(f *startFacts) { f.mayBeRestoring = false })
}
