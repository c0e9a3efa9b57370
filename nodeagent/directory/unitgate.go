package directory

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"go.uber.org/zap"

	"github.com/naradctl/naradctl-plane/driver"
	"github.com/naradctl/naradctl-plane/internal/cluster"
	"github.com/naradctl/naradctl-plane/internal/cmdline"
	"github.com/naradctl/naradctl-plane/internal/drivers/contract"
	"github.com/naradctl/naradctl-plane/internal/extension"
	"github.com/naradctl/naradctl-plane/internal/host/hostcmd"
)

// A topic may keep its server's systemd unit. systemd then starts the server, and the store decides when it may.
//
// Invariant I1: the unit's gate opens only while the copy is open and resumable. The gate closes durably before the
// copy is frozen or closed, and before a move brings a new copy.

// unitGate opens and closes the gates of kept units, and keeps those units up to date. lifecycle calls it around each
// start and stop, and a move's destination calls it for the path that it reserves.
type unitGate struct{ *base }

// unitState is the unitGate's state of one partition. Guarded by partitionState.opMu.
type unitState struct {
	// lastError is the latest failure to update the copy's unit.
	lastError string
}

var _ extension.UnitKeeper = (*Store)(nil)

// units returns the driver's hooks for systemd units. It returns nil if the driver has no such hooks, or if dir, the
// copy's adopted path, is empty.
func (o *Options) units(dir string) contract.Units {
	if dir == "" {
		return nil
	}
	return o.extras().Units
}

// keptUnit returns the unit that runs the server in dir, or "".
func (o *Options) keptUnit(dir string) string {
	if units := o.units(dir); units != nil {
		return units.KeptUnit(dir)
	}
	return ""
}

// InstalledUnits implements extension.UnitKeeper.
func (s *Store) InstalledUnits() []string {
	if units := s.opts.extras().Units; units != nil {
		return units.InstalledUnits()
	}
	return nil
}

// InspectUnit implements extension.UnitKeeper.
func (s *Store) InspectUnit(ctx context.Context, topic, dir string) (string, error) {
	units := s.opts.units(dir)
	if units == nil {
		return "", cluster.Invalid("keep_unit", "applies only to the built-in PostgreSQL and Redis drivers")
	}
	unit, err := units.FindUnit(ctx, driver.Partition{Name: cluster.FormatPartition(topic, 0), Directory: dir})
	switch {
	case err != nil:
	case !cluster.IsUnitName(unit):
		err = fmt.Errorf("the name %q is not supported", unit)
	case !slices.Contains(units.InstalledUnits(), cluster.UnitFile(unit)):
		// The name of a stopped server's unit comes from a file that its user can write.
		err = fmt.Errorf("no package of this database has installed %s here", unit)
	}
	if err != nil {
		m := cmdline.Sprintf("the server cannot keep its unit: %v; with --keep-path instead, the agent runs it", err)
		return "", m.Wrap(blocked("%s", m))
	}
	return unit, nil
}

// WithoutAutostart implements extension.UnitKeeper.
func (*Store) WithoutAutostart(hindrances []string, unit string) []string {
	return slices.DeleteFunc(hindrances, func(text string) bool { return text == autostartProblem(unit) })
}

// autostartProblem describes a unit that must be disabled. The text starts with the reason of the DisableUnit step,
// which lets the CLI recognize the duplicate and print only the step.
func autostartProblem(unit string) string {
	return fmt.Sprintf("%s: %s", hostcmd.DisableUnit(unit).Reason, cmdline.New("systemctl", "disable", unit))
}

// unitOf returns the unit that a partition's topic keeps for a copy at dir, or "". known is false without the topic.
func (u *unitGate) unitOf(p cluster.PartitionID, dir string) (unit string, known bool) {
	t, known := u.opts.Topic(p.Topic)
	if t.Directory != dir {
		return "", known
	}
	return t.Unit, known
}

// keepUnit tells the driver which systemd unit, if any, runs the server of a copy that is about to be served.
func (u *unitGate) keepUnit(ps *partitionState, r record) error {
	units := u.opts.units(r.Adopted)
	if unit, known := u.unitOf(ps.p, r.Adopted); units != nil && known {
		return units.KeepUnit(r.Adopted, unit)
	}
	return nil
}

// reserveUnit is keepUnit for a copy that a move is about to put at dir.
func (u *unitGate) reserveUnit(ps *partitionState, dir string) error {
	return u.withUnit(dir, func(units contract.Units, ctx context.Context, dir string) error {
		unit, known := u.unitOf(ps.p, dir)
		if !known {
			return cluster.Unavailable(cluster.CauseMetadataPending, "the topic of partition %s is not known yet", ps.p)
		}
		return units.ReserveUnit(ctx, dir, unit)
	})
}

// withUnit calls a hook for a copy at dir, if the driver has it.
func (u *unitGate) withUnit(dir string, hook func(contract.Units, context.Context, string) error) error {
	units := u.opts.units(dir)
	if units == nil {
		return nil
	}
	ctx, cancel := u.driverContext()
	defer cancel()
	return hook(units, ctx, dir)
}

func (u *unitGate) closeGate(r record) error { return u.withUnit(r.Adopted, contract.Units.CloseGate) }

// releaseUnit leaves the unit of a released copy to its host.
func (u *unitGate) releaseUnit(r record) error {
	if err := u.withUnit(r.Adopted, contract.Units.FinishUnit); err != nil {
		return err
	}
	return u.withUnit(r.Adopted, func(units contract.Units, ctx context.Context, dir string) error {
		return errors.Join(units.RemoveGate(ctx, dir), units.ExpectCompanions(dir, nil))
	})
}

// undoArrival restores the host's configuration once a copy that was never served has left dir.
func (u *unitGate) undoArrival(dir string) error {
	return u.withUnit(dir, contract.Units.RestoreConfig)
}

// openGate lets systemd start the unit of a resumable copy, or updates the ownership query that precedes each start.
// The caller holds ps.opMu, and knows that the copy is not closed.
func (u *unitGate) openGate(ps *partitionState) error {
	r, _ := ps.active()
	if r == nil || !r.resumable() || u.opts.Question == nil || u.opts.keptUnit(r.Adopted) == "" {
		return nil
	}
	return u.withUnit(r.Adopted, func(units contract.Units, ctx context.Context, dir string) error {
		q := u.opts.Question(ps.p)
		if r.Files != nil {
			q.Directory, q.Born = dir, r.Files.Directory.Born
		}
		return units.OpenGate(ctx, dir, q)
	})
}

// servedInUnit opens the gate of a copy's systemd unit after a successful serve. The rest of the work on the unit is
// left to the background, because clients may be waiting. The caller holds ps.opMu.
func (u *unitGate) servedInUnit(ps *partitionState, r record) {
	if u.opts.keptUnit(r.Adopted) == "" {
		return
	}
	u.noteUnitError(ps, u.openGate(ps))
	u.done.Go(func() {
		ps.opMu.Lock()
		defer ps.opMu.Unlock()
		u.reconcileUnit(ps)
	})
}

// reconcileUnit keeps the gate and the unit of an open copy up to date. The caller holds ps.opMu.
func (u *unitGate) reconcileUnit(ps *partitionState) {
	r, open := ps.active()
	if r == nil || !open || !r.resumable() || u.life.Err() != nil || u.opts.keptUnit(r.Adopted) == "" {
		return
	}
	if ps.isClosing() { // the copy counts as open until a failed close has been repeated
		return
	}
	err := errors.Join(u.openGate(ps), u.withUnit(r.Adopted, contract.Units.FinishUnit))
	if ps.view.state == stateExited && u.opts.Maintenance() {
		ps.service.stoppedInMaintenance = true
	}
	u.noteUnitError(ps, err)
}

// noteUnitError logs each new failure to maintain a unit. The agent can still start the unit, and a freeze fails unless
// its gate is in place.
func (u *unitGate) noteUnitError(ps *partitionState, err error) {
	text := ""
	if err != nil {
		text = err.Error()
	}
	if text != "" && text != ps.unit.lastError {
		u.log.Warn("cannot update the server's unit, so it may not start at boot; retrying",
			zap.Stringer("partition", ps.p), zap.Error(err))
	}
	ps.unit.lastError = text
}

// unitActivity reports whether systemd is starting or stopping the unit for dir (busy), and whether the host's
// administrator wants the unit to stay down (stopped). If systemd does not answer, the unit counts as busy.
func (o *Options) unitActivity(dir string) (busy, stopped bool) {
	if o.keptUnit(dir) == "" {
		return false, false
	}
	ctx, cancel := context.WithTimeout(context.Background(), probeTimeout)
	defer cancel()
	busy, stopped, err := o.extras().Units.UnitActivity(ctx, dir)
	return busy || err != nil, stopped
}
