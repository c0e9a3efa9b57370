package dbhost

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/naradctl/naradctl-plane/internal/cluster"
	"github.com/naradctl/naradctl-plane/internal/cmdline"
	"github.com/naradctl/naradctl-plane/internal/host/hostcmd"
	"github.com/naradctl/naradctl-plane/internal/host/systemd"
)

// A server that keeps its package's unit is run by systemd, and the agent only moves it. This file starts and observes
// such a unit. unit_gate.go guards it, unit_config.go carries its configuration, and unit_definition.go compares the
// files that only root may install.

// The notes about a directory whose server keeps its unit.
const (
	// keptNote names the unit while the directory's topic keeps it.
	keptNote = "kept-unit"
	// gateNote names the unit while the unit has a gate. The gate may outlast keptNote.
	gateNote = "gated-unit"
)

// packageUnitDirs hold the unit files that packages install.
var packageUnitDirs = []string{"/usr/lib/systemd/system", "/lib/systemd/system"}

// PackagedUnits returns the sorted names of the packages' unit files, out of the given ones, that this host has.
func (h Host) PackagedUnits(files ...string) (found []string) {
	for _, file := range slices.Sorted(slices.Values(files)) {
		if h.Systemd && slices.ContainsFunc(packageUnitDirs, func(dir string) bool {
			return Exists(filepath.Join(dir, file))
		}) {
			found = append(found, file)
		}
	}
	return found
}

// KeptUnit returns the unit that runs the server in dir, or "" if the agent does.
func (h Host) KeptUnit(dir string) string { return h.Note(dir, keptNote) }

// KeepUnit records the systemd unit that runs the server in dir, for KeptUnit to return.
func (h Host) KeepUnit(dir, unit string) error {
	switch {
	case unit == "" && h.KeptUnit(dir) == "":
		return nil
	case unit != "" && !h.Systemd:
		return fmt.Errorf("the server runs in %s, which needs an agent that runs as root on a systemd host", unit)
	}
	return errors.Join(h.SetNote(dir, unitNote, unit), h.SetNote(dir, keptNote, unit))
}

// unitState maps the names of a systemd unit's properties to their values.
type unitState map[string]string

func readUnit(ctx context.Context, unit string, properties ...string) (unitState, error) {
	if !cluster.IsUnitName(unit) {
		return nil, fmt.Errorf("%q is not the name of a service", unit)
	}
	text, err := systemctl(ctx, "show", "--property", strings.Join(properties, ","), unit)
	return parseProperties(text), err
}

func parseProperties(text string) unitState { return unitState(systemd.ParseProperties(text)) }

var activityProperties = []string{"ActiveState", "Job", "Result", "ExecMainCode", "ExecMainStatus"}

// idle reports whether the unit neither runs nor is about to.
func (u unitState) idle() bool {
	return u["Job"] == "" && (u["ActiveState"] == "inactive" || u["ActiveState"] == "failed")
}

// stoppedOnPurpose reports whether the unit is idle, and its server has not crashed. A unit also fails if the server
// exits cleanly before the unit's stop command runs, as after "pg_ctl stop".
func (u unitState) stoppedOnPurpose() bool {
	const exited = "1" // CLD_EXITED
	cleanExit := u["Result"] == "exit-code" && u["ExecMainCode"] == exited && u["ExecMainStatus"] == "0"
	return u.idle() && (u["ActiveState"] == "inactive" || cleanExit)
}

// UnitActivity describes the kept unit of a directory in which no server runs. busy means that systemd is starting or
// stopping it. stopped means that it must stay stopped, because neither the agent, the gate nor a crash has stopped it.
func (h Host) UnitActivity(ctx context.Context, dir string) (busy, stopped bool, err error) {
	unit := h.KeptUnit(dir)
	g := h.gate(unit)
	if unit == "" || !g.IsOpen() {
		return false, false, nil
	}
	state, err := readUnit(ctx, unit, activityProperties...)
	if err != nil {
		return false, false, err
	}
	busy = !state.idle() && (state["ActiveState"] != "active" || state["Job"] != "")
	// Until FinishUnit has run, the unit may not be enabled yet.
	return busy, state.stoppedOnPurpose() && !g.Owed() && h.Note(dir, replacedNote) == "", nil
}

// OweStart records that the agent is about to stop a directory's kept unit, or must start it for another reason.
func (h Host) OweStart(dir string) error {
	if unit := h.KeptUnit(dir); unit != "" {
		return h.gate(unit).Owe()
	}
	return nil
}

// StartKeptUnit starts the kept unit of s.Dir, even through a closed gate, and returns its server as soon as that
// exists. The unit itself may take seconds longer to count as started.
func (h Host) StartKeptUnit(ctx context.Context, g Program, s Server) (server Process, err error) {
	unit := h.KeptUnit(s.Dir)
	if err := h.installGate(ctx, s.Dir, unit); err != nil {
		return server, err
	}
	// Once its failure is cleared, a unit that does not get as far as its gate would count as stopped on purpose.
	if err := h.gate(unit).Owe(); err != nil {
		return server, err
	}
	if err := readyToStart(ctx, unit); err != nil {
		return server, err
	}
	if err := h.gate(unit).Permit(); err != nil {
		return server, err
	}
	// Cancelling ends only the wait for the job.
	waiting, cancel := context.WithCancel(ctx)
	start := make(chan struct{})
	var startErr error
	go func() {
		defer close(start)
		_, startErr = systemctl(waiting, "start", unit)
	}()
	err = Poll(ctx, unit+" to start", func() (ended bool, err error) {
		select {
		case <-start:
			ended = true
		default:
		}
		server, _, err = g.Find(s.Dir)
		return ended || server.PID != 0, err
	})
	cancel()
	<-start
	if err = errors.Join(err, h.gate(unit).Revoke()); err != nil || server.PID != 0 {
		return server, err
	}
	if startErr == nil {
		return server, fmt.Errorf("%s has started no server in %s: check its configuration, and see %s", unit, s.Dir,
			cmdline.New("journalctl", "-u", unit))
	}
	return server, fmt.Errorf("%s does not start (%w): %s", unit, startErr, exitCause(h.LogTail(ctx, s, "", 1000)))
}

// readyToStart clears a unit's failure, including its limit on starts. If the unit is still active, it waits for
// systemd to notice that the server has exited, because a start would do nothing.
func readyToStart(ctx context.Context, unit string) error {
	const noticeTime = 2 * time.Second
	began := time.Now()
	return Poll(ctx, unit+" to notice its server's exit", func() (bool, error) {
		state, err := readUnit(ctx, unit, "ActiveState")
		if state["ActiveState"] == "failed" {
			_, err = systemctl(ctx, "reset-failed", unit)
		}
		return state["ActiveState"] != "active" || time.Since(began) > noticeTime, err
	})
}

// StopKeptUnit cancels a start of a directory's kept unit that has no server yet. It does not wait.
func (h Host) StopKeptUnit(ctx context.Context, dir string) (err error) {
	// Before its configuration is installed, the unit may belong to another server.
	if unit := h.KeptUnit(dir); unit != "" && h.ConfigInstalled(dir) {
		_, err = systemctl(ctx, "stop", systemd.OnlyThisUnit, "--no-block", unit)
	}
	return err
}

// CheckUnitIdle returns an error if a unit that a copy is about to take over runs another server.
func CheckUnitIdle(ctx context.Context, unit string) error {
	state, err := readUnit(ctx, unit, activityProperties...)
	if err == nil && !state.idle() {
		err = fmt.Errorf("%s runs another server on this host: choose another node, or retire that server", unit)
	}
	return err
}

// IsDormant reports whether the server of an enabled unit is stopped, and could start. A server that has moved away
// cannot, because its directory is fenced.
func IsDormant(ctx context.Context, unit, dir string) bool {
	if info, err := os.Stat(dir); err == nil && !info.IsDir() {
		return false
	}
	state, err := readUnit(ctx, unit, activityProperties...)
	return err != nil || state.idle()
}

// StopOnly returns the command that stops a unit, but not the units that require it.
func StopOnly(unit string) cmdline.Command {
	return hostcmd.Root("systemctl", "stop", systemd.OnlyThisUnit, unit)
}

// DormantNotes warns of the stopped servers that would take the directory or a port of an arriving one at boot. kept is
// the arriving server's unit, or nil.
func (h Host) DormantNotes(ctx context.Context, kept *Unit, dir string, ports ...int) []string {
	service := systemd.Service{Dir: dir, Ports: ports}
	if kept != nil {
		service.Units = []string{kept.Name}
	}
	return h.Dormant.Notes(ctx, service)
}
