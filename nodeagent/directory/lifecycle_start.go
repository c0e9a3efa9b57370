package directory

import (
	"cmp"
	"fmt"
	"strings"
	"time"

	"github.com/naradctl/naradctl-plane/internal/cluster"
	"github.com/naradctl/naradctl-plane/internal/cmdline"
	"github.com/naradctl/naradctl-plane/internal/drivers/contract"
	"github.com/naradctl/naradctl-plane/internal/health"
)

// startTrigger is the caller that wants a service to run. The callers differ in what they know about the owner.
type startTrigger int

const (
	byReconcile    startTrigger = iota // Open: the controllers name this node as the owner
	byOffline                          // Resume: no controller answers, and no peer knows a newer owner
	byAgentRestart                     // OpenFrozen: the agent has restarted during a move whose outcome is unknown
	byThaw                             // Thaw: the handoff was revoked, or the move was cancelled
	byOperator                         // Restart: as byReconcile, and an operator has asked for the start
)

// verdict is the answer of mayStart. Only verdictRefuse and verdictPostpone come with an error.
type verdict string

const (
	verdictStart        verdict = "start"         // start the service, unless it is already running
	verdictIgnore       verdict = "ignore"        // the trigger does not apply to the copy's state
	verdictMarkOpen     verdict = "mark open"     // count the copy as open, but touch neither files nor service
	verdictLeaveStopped verdict = "leave stopped" // end the freeze without a start
	verdictPostpone     verdict = "postpone"      // not yet; the service counts as down
	verdictRefuse       verdict = "refuse"
)

// startFacts is the input of mayStart.
type startFacts struct {
	node         cluster.NodeID
	partition    cluster.PartitionID
	record       *record // nil without an active copy
	state        state
	service      service
	now          time.Time
	maintenance  bool
	external     bool // the driver runs the service itself; see Options.Starts
	down         bool // see awaitingStart
	fenced       bool
	otherToken   bool // Thaw names another freeze than the current one, or OpenFrozen asks for a new freeze
	driverFailed bool // the driver has failed the latest start
	unreadable   bool // a move could not read one of the files
	lostFiles    error

	// serverRuns means that the service of an unreadable copy is running. It is gathered only during maintenance.
	serverRuns bool

	// The remaining facts are slow to obtain; see observeHost. They can prevent a start, but never allow one.
	unit                  string
	unitBusy, unitStopped bool
	noServer              bool // the service has exited, and nobody has started it again
	takenDown             bool // see noteTakenDown
	mayBeRestoring        bool // the service is down during maintenance
	notRecreatable        error
	relocation            contract.Relocation
	directory             string
}

// mayStart is the one rule for starting the service of an active copy. It is pure, and testdata/starts.md is its table.
func mayStart(t startTrigger, f startFacts) (verdict, error) {
	r := f.record
	switch t {
	case byReconcile, byOffline:
		switch err := checkServable(f.partition, r); {
		case t == byOffline && (r == nil || !r.resumable() || f.fenced):
			return verdictRefuse, blocked("the service was not being served here, so only a controller " +
				"can allow its start")
		case err != nil:
			return verdictRefuse, err
		case r.Stranded != nil:
			return verdictRefuse, cluster.Errorf(cluster.ReasonBlocked, "%s is stopped after a failed start: %s",
				r.Name, r.Stranded.Cause)
		case f.state == stateOpen || f.state == stateFrozen:
			return verdictIgnore, nil
		}
		err := cmp.Or(f.checkNotBeingRescued(), f.checkUnitWanted(), f.checkRetryWanted(), f.checkRestartDue())
		if err != nil {
			return verdictPostpone, f.offerRestart(err)
		}
	case byAgentRestart:
		switch err := checkServable(f.partition, r); {
		case err != nil:
			return verdictRefuse, err
		case f.state.isOpen() || r.Frozen || f.otherToken: // Invariant I7: a frozen copy stays frozen
			return verdictIgnore, nil
		case r.YieldedTo != "": // Invariant I1: the caller's view may predate that owner
			return verdictRefuse, blocked("%s was stopped because node %s has become its owner", r.Name, r.YieldedTo)
		}
		if err := cmp.Or(f.checkNotBeingRescued(), f.checkUnitWanted(), f.checkRetryWanted()); err != nil {
			return verdictPostpone, f.offerRestart(err)
		}
	case byThaw:
		switch {
		// Invariant I1: a delayed thaw may arrive after a later move has frozen the copy again, or has closed it.
		case r == nil || !f.state.isOpen() || !r.Frozen || f.otherToken:
			return verdictIgnore, nil
		case f.service.stoppedInMaintenance && f.maintenance && r.Stranded == nil: // a stranded copy stays fenced
			return verdictLeaveStopped, nil
		}
	case byOperator:
		if err := f.checkRestartable(); err != nil {
			return verdictRefuse, err
		}
	}
	if r.Released || r.Stranded != nil {
		return verdictMarkOpen, nil
	}
	switch err := relocationError(f.relocation, r.Name, f.directory); {
	case err != nil && t != byOperator:
		return verdictPostpone, err
	case err != nil && f.relocation.Kind != contract.Unproven:
		return verdictRefuse, err
	}
	return verdictStart, nil
}

// offerRestart adds a remedy to the error of a postponed start, if waiting does not help and Restart is allowed.
func (f startFacts) offerRestart(err error) error {
	awaitsOperator := f.unitStopped && !f.service.stoppedInMaintenance
	if f.maintenance {
		awaitsOperator = f.driverFailed
	}
	if !awaitsOperator || f.unitBusy || f.checkRestartable() != nil {
		return err
	}
	return health.WithRemedy(err, health.Remedy{Action: health.StartService})
}

// checkServable returns an error unless there is an active copy whose flip, if it had one, is confirmed.
func checkServable(p cluster.PartitionID, r *record) error {
	switch {
	case r == nil:
		return cluster.NotFound("partition %s has no active copy here", p)
	case r.Pending != nil:
		return cluster.Errorf(cluster.ReasonBlocked, "partition %s waits for the flip of move %d", p, r.Pending.MoveID)
	}
	return nil
}

// checkUnitWanted returns an error if systemd or the host's administrator, and not the agent, is to start a kept unit.
func (f startFacts) checkUnitWanted() error {
	switch {
	case f.unitBusy:
		return blocked("systemd is starting or stopping %s: see %s", f.unit, cmdline.New("systemctl", "status", f.unit))
	case f.unitStopped && f.maintenance:
		return blocked("%s is stopped during the maintenance of its node, and starts when that ends (%s)", f.unit,
			cmdline.MaintenanceStop.With(f.node))
	case f.unitStopped && !f.service.stoppedInMaintenance:
		topic, _, _ := strings.Cut(f.record.Name, "/")
		return blocked("%s was stopped on its host or is not enabled, so the agent leaves it stopped: start it there, "+
			"or run %q", f.unit, cmdline.StoreRestart.With(topic))
	}
	return nil
}

// checkRetryWanted postpones the retry of a failed start during maintenance, when the files may be half restored.
func (f startFacts) checkRetryWanted() error {
	if f.state != stateStartFailed || f.service.openErr == nil || !f.mayBeRestoring {
		return nil
	}
	return fmt.Errorf("the start is retried when the maintenance of its node ends (%s): %w",
		cmdline.MaintenanceStop.With(f.node), f.service.openErr)
}

// checkNotBeingRescued keeps a copy with an unreadable file closed during maintenance, also after a restart of the
// agent or of an external driver. The rescued files would lack the writes that the original accepts.
func (f startFacts) checkNotBeingRescued() error {
	if !f.unreadable || !f.maintenance || f.serverRuns {
		return nil
	}
	return blocked("%s has an unreadable file, and stays closed until rescued files replace it, or the "+
		"maintenance of its node ends (%s)", f.record.Name, cmdline.MaintenanceStop.With(f.node))
}

// checkRestartDue returns an error if an exited service must not be restarted yet.
func (f startFacts) checkRestartDue() error {
	switch r := f.record; {
	case !f.noServer:
	case f.maintenance:
		return cluster.Errorf(cluster.ReasonBlocked, "the service of %s exited during the maintenance of its node, "+
			"and restarts when that ends (%s)", r.Name, cmdline.MaintenanceStop.With(f.node))
	case f.takenDown:
		return blocked("the containers of %s were stopped or taken down, and are started again shortly; to keep them "+
			"stopped, put their node into maintenance (%s)", r.Name, cmdline.MaintenanceStart.With(f.node))
	case f.now.Before(f.service.due):
		return cluster.Errorf(cluster.ReasonBlocked, "the service of %s exited %d times in a row and restarts at "+
			"%s: see its log; to keep it stopped, put its node into maintenance first (%s)", r.Name, f.service.exits,
			f.service.due.Format(time.TimeOnly), cmdline.MaintenanceStart.With(f.node))
	}
	return nil
}

// checkRestartable returns an error if an operator may not restart the service now.
func (f startFacts) checkRestartable() error {
	var why string
	switch r := f.record; {
	case f.external:
		return blocked("the agent does not run this service: restart the store's driver on its host")
	case r != nil && r.Released:
		return released(*r)
	case r == nil || !f.state.isOpen() && !f.down:
		return blocked("partition %s is not open here yet: see %s", f.partition, cmdline.Status)
	case r.Frozen && !f.down:
		why = "a move has stopped it: see " + cmdline.Status.String()
	case f.lostFiles != nil:
		why = validText(f.lostFiles) + ", and a server that still runs may have the only copy of its data: see " +
			"docs/runbooks/deleted-files.md"
	case f.mayBeRestoring && !f.driverFailed:
		why = "it is stopped during the maintenance of its node, and starts when that ends (" +
			cmdline.MaintenanceStop.With("NODE").String() + ")"
	case f.notRecreatable != nil:
		why = validText(f.notRecreatable)
	default:
		return nil
	}
	return blocked("%s cannot be restarted: %s", f.record.Name, why)
}

// decideStart gathers the facts for mayStart, and returns its answer with the active copy's record. The host is
// examined only if the other facts allow a start. The caller holds ps.opMu.
func (lc *lifecycle) decideStart(ps *partitionState, t startTrigger, otherToken bool) (*record, verdict, error) {
	if t == byOperator {
		lc.integrity.refresh(ps)
	}
	r, _ := ps.active()
	f := startFacts{
		partition: ps.p, record: r, state: ps.view.state, service: ps.service, lostFiles: ps.integrity.loss(),
		maintenance: lc.opts.Maintenance(), external: !lc.opts.Starts, down: ps.awaitingStart() != nil,
		fenced: t == byOffline && r != nil && ps.fenced(*r), otherToken: otherToken, node: lc.opts.nodeName(),
		driverFailed: ps.lifecycle.startError != nil, unreadable: r != nil && ps.source.failureOf(*r) != nil,
	}
	f.serverRuns = f.unreadable && f.maintenance && !f.external && t != byThaw &&
		lc.supervisor.serverRuns(ps.files(*r).data)
	v, err := mayStart(t, f)
	if t != byThaw && (v == verdictStart || v == verdictMarkOpen) { // clients are waiting for a thaw
		v, err = mayStart(t, lc.observeHost(ps, t, f))
	}
	return r, v, err
}

// observeHost adds the facts that take a search for processes, or a call to systemd or a container engine.
func (lc *lifecycle) observeHost(ps *partitionState, t startTrigger, f startFacts) startFacts {
	f.relocation, _ = lc.relocations.findRelocation(ps, f.record) // only evidence keeps a service down
	r, dir := *f.record, ps.files(*f.record).data
	f.directory = dir
	if t == byOperator {
		f.mayBeRestoring = !f.driverFailed && lc.supervisor.downForMaintenance(ps, r)
		if containers := lc.opts.extras().Containers; containers != nil && !f.mayBeRestoring {
			ctx, cancel := lc.driverContext()
			defer cancel()
			f.notRecreatable = containers.CheckRestart(ctx, dir)
		}
		return f
	}
	if f.unit = lc.opts.keptUnit(r.Adopted); f.unit != "" && r.resumable() && !lc.supervisor.serverRuns(dir) {
		f.unitBusy, f.unitStopped = lc.opts.unitActivity(r.Adopted)
	}
	f.noServer = f.state == stateExited && !f.external && !lc.supervisor.serverRuns(dir)
	f.mayBeRestoring = f.state == stateStartFailed && !f.external && lc.opts.Maintenance() &&
		!lc.supervisor.serverRuns(dir)
	f.maintenance = lc.opts.Maintenance() // maintenance may have begun during the slow calls
	if f.maintenance && f.unitStopped && !f.unitBusy {
		ps.service.stoppedInMaintenance = true
	}
	f.takenDown = f.noServer && !f.maintenance && lc.supervisor.noteTakenDown(ps, r)
	f.service, f.now = ps.service, time.Now()
	return f
}
