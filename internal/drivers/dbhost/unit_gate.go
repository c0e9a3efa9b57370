package dbhost

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"sync"

	"golang.org/x/sys/unix"

	"github.com/naradctl/naradctl-plane/internal/cmdline"
	"github.com/naradctl/naradctl-plane/internal/destroy"
	"github.com/naradctl/naradctl-plane/internal/gate"
	"github.com/naradctl/naradctl-plane/internal/host/atomicfile"
	"github.com/naradctl/naradctl-plane/internal/host/hostcmd"
)

// loadedGates holds the drop-ins that this process knows systemd to have read.
var loadedGates sync.Map

func (h Host) gate(unit string) gate.Gate { return gate.In(h.StateDir, unit) }

func dropInOf(unit string) string { return filepath.Join(hostcmd.UnitDir, unit+".d", gate.DropIn) }

// dropInText renders the drop-in. The prefix "+" runs the program as root and outside the unit's sandbox. The
// uninstallation scripts read the comment with the gate's path.
func dropInText(program string, g gate.Gate) string {
	word := func(text string) string { return hostcmd.UnitWord(strings.ReplaceAll(text, "$", "$$")) }
	return fmt.Sprintf(`# Written by naradctl-plane, which moves this database between hosts.
# The unit starts only where its data is current.
# Open while this file exists: %s
[Unit]
RequiresMountsFor=%s
[Service]
ExecCondition=+%s %s %s
`, g.Path, hostcmd.UnitWord(filepath.Dir(g.Path)), word(program), gate.Command, word(g.Path))
}

// CheckGateInstallable returns an error if the agent cannot add a gate to a unit.
func (h Host) CheckGateInstallable() error {
	if !h.Systemd {
		return errors.New("keeping a unit needs an agent that runs as root on a systemd host")
	}
	return h.checkWritable(Self(), hostcmd.UnitDir)
}

// checkWritable returns an error unless the account can write to a directory from within the agent's sandbox.
func (h Host) checkWritable(a Account, dir string) error {
	err := a.access(dir, unix.W_OK)
	if errors.Is(err, unix.EROFS) {
		// The sandbox also excludes a directory that a package has created since the agent started.
		root := cmp.Or(ConfigRoot(filepath.Join(dir, "file")), dir)
		if steps := hostcmd.AllowPath(root); len(steps) > 0 {
			return cmdline.Errorf("%s on %s%s", steps[0].Reason, h.Address,
				cmdline.Offer(steps[0].Effect, steps[0].Command.On(h.Address)))
		}
		return fmt.Errorf("the agent cannot write to %s: %w", dir, err)
	}
	if err != nil {
		return fmt.Errorf("user %s must be able to write to %s, as the package sets it up: %w", a.Name, dir, err)
	}
	return nil
}

// installGate adds the gate to a unit, without opening it. It is cheap if nothing has to change.
func (h Host) installGate(ctx context.Context, dir, unit string) error {
	program, err := os.Executable()
	if err != nil {
		return err
	}
	if err := h.SetNote(dir, gateNote, unit); err != nil {
		return err
	}
	path, text := dropInOf(unit), dropInText(program, h.gate(unit))
	if current, _ := os.ReadFile(path); string(current) != text { // an unreadable file is replaced
		loadedGates.Delete(path)
		if err := writeDropIn(path, text); err != nil {
			return fmt.Errorf("add the gate to %s: %w", unit, errors.Join(h.CheckGateInstallable(), err))
		}
	}
	if _, loaded := loadedGates.Load(path); loaded {
		return nil
	}
	state, err := readUnit(ctx, unit, "ExecCondition")
	if err == nil && !strings.Contains(state["ExecCondition"], h.gate(unit).Path) {
		if _, err = systemctl(ctx, "daemon-reload"); err == nil {
			state, err = readUnit(ctx, unit, "ExecCondition")
		}
	}
	if err != nil {
		return err
	}
	if !strings.Contains(state["ExecCondition"], h.gate(unit).Path) {
		return fmt.Errorf("%s ignores its gate, %s: unmask the unit, and let no other drop-in reset ExecCondition",
			unit, path)
	}
	loadedGates.Store(path, true)
	return nil
}

func writeDropIn(path, text string) error {
	dir := filepath.Dir(path)
	if !Exists(dir) {
		if err := errors.Join(os.Mkdir(dir, 0o755), os.Chmod(dir, 0o755), Sync(filepath.Dir(dir))); err != nil {
			return err
		}
	}
	return atomicfile.Replace(path, []byte(text), 0o644)
}

// ReserveUnit prepares a unit for a copy that is about to arrive in dir, behind a closed gate. An empty unit means that
// the agent will run that copy.
func (h Host) ReserveUnit(ctx context.Context, dir, unit string) error {
	if unit == "" {
		return h.KeepUnit(dir, "")
	}
	h.ResetUnit(ctx, dir) // the previous standby may still be stopping
	if err := CheckUnitIdle(ctx, unit); err != nil {
		return err
	}
	if err := errors.Join(h.KeepUnit(dir, unit), h.SetNote(dir, installedNote, "")); err != nil {
		return err
	}
	return errors.Join(h.gate(unit).Close(), h.installGate(ctx, dir, unit))
}

// OpenGate lets systemd start the kept unit of dir without the agent. Each start first asks the cluster, with q,
// whether this node is still the owner. Without a kept unit, OpenGate does nothing.
func (h Host) OpenGate(ctx context.Context, dir string, q gate.Question) error {
	unit := h.KeptUnit(dir)
	if unit == "" {
		return nil
	}
	// The file comes first, so that a server which is being adopted never has a closed gate.
	if err := h.gate(unit).Open(q); err != nil {
		return err
	}
	return h.installGate(ctx, dir, unit)
}

// CloseGate durably keeps the unit of a directory from starting, if it has one. Invariant I1.
func (h Host) CloseGate(ctx context.Context, dir string) error {
	unit := h.Note(dir, gateNote)
	if unit == "" {
		return nil
	}
	if err := h.gate(unit).Close(); err != nil || h.KeptUnit(dir) == "" {
		return err
	}
	return h.installGate(ctx, dir, unit) // an operator may have removed it
}

// RemoveGate uninstalls the gate of dir's unit, if any, so that the unit starts without any check of ownership.
func (h Host) RemoveGate(ctx context.Context, dir string) error {
	unit := h.Note(dir, gateNote)
	if unit == "" {
		return nil
	}
	path, why := dropInOf(unit), destroy.Scratch("the drop-in with a unit's gate")
	loadedGates.Delete(path)
	if err := destroy.RemoveAll(path, why); err != nil {
		return err
	}
	// The removal must be durable before the gate's file goes, or the unit would be closed after a power failure.
	if err := Sync(filepath.Dir(path)); err != nil && !Absent(err) {
		return err
	}
	_ = destroy.Remove(filepath.Dir(path), why) // it stays if it holds other drop-ins
	if _, err := systemctl(ctx, "daemon-reload"); err != nil {
		return err
	}
	if err := errors.Join(h.SetNote(dir, keptNote, ""), h.SetNote(dir, installedNote, "")); err != nil {
		return err
	}
	return errors.Join(h.gate(unit).Close(), h.SetNote(dir, gateNote, ""))
}
