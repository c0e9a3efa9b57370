package dbhost

import (
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/naradctl/naradctl-plane/internal/host/atomicfile"
	"github.com/naradctl/naradctl-plane/internal/host/hostcmd"
)

// The notes about the configuration of a kept unit.
const (
	// installedNote exists while this host's configuration files are those of the copy in the directory.
	installedNote = "config-installed"
	// replacedNote holds the hostChanges, from the first change until they are final or undone.
	replacedNote = "replaced-config"
)

// hostChanges records what a copy that has not been served yet has changed on this host.
type hostChanges struct {
	User string `json:"user"`
	// Before holds each changed entry as it was.
	Before map[string]File `json:"before"`
	// Enabled is the arriving copy's Unit.Enabled.
	Enabled []string `json:"enabled,omitempty"`
}

func (h Host) loadHostChanges(dir string) (a hostChanges, found bool, err error) {
	text := h.Note(dir, replacedNote)
	if text == "" {
		return hostChanges{Before: map[string]File{}}, false, nil
	}
	return a, true, json.Unmarshal([]byte(text), &a)
}

func (h Host) saveHostChanges(dir string, a hostChanges) error {
	text, err := json.Marshal(a)
	if err != nil {
		return err
	}
	return h.SetNote(dir, replacedNote, string(text))
}

// ConfigInstalled reports whether this host's configuration files are those of the copy in dir.
func (h Host) ConfigInstalled(dir string) bool { return h.Note(dir, installedNote) != "" }

// HasConfig is ConfigInstalled, unless the main file has been deleted since, as by pg_dropcluster or a purge.
func (h Host) HasConfig(dir, mainFile string) bool { return h.ConfigInstalled(dir) && Exists(mainFile) }

// savedDir holds the files that arrivals have replaced.
func (h Host) savedDir() string { return filepath.Join(h.StateDir, "replaced") }

// CheckConfig returns an error if InstallConfig would fail. Otherwise the notes name the unit, and the configuration
// files that would be replaced.
func (h Host) CheckConfig(a Account, u *Unit) (notes []string, err error) {
	if err := cmp.Or(u.validate(a), h.CheckGateInstallable()); err != nil {
		return nil, err
	}
	changes, err := a.configChanges(u)
	if err != nil {
		return nil, err
	}
	var replaced []string
	for _, path := range slices.Sorted(maps.Keys(changes)) {
		parent := filepath.Dir(path)
		if !Exists(parent) && ConfigRoot(parent) != "" {
			continue // that directory is among the changes
		}
		if err := h.checkWritable(a, parent); err != nil {
			return nil, err
		}
		if f := changes[path]; !f.missing() && !f.Mode.IsDir() {
			replaced = append(replaced, path)
		}
	}
	notes = []string{"it will run in " + u.Name + ", with its configuration at the same paths"}
	if len(replaced) > 0 {
		notes = append(notes, fmt.Sprintf("these files of the new host are replaced, and saved in %s: %s",
			h.savedDir(), strings.Join(replaced, ", ")))
	}
	return notes, nil
}

// InstallConfig gives this host the recorded configuration of the copy in dir, as the server's user. It first saves
// what it replaces, for RestoreConfig. It can be repeated, also with a newer record.
func (h Host) InstallConfig(dir string, a Account, u *Unit) error {
	if err := u.validate(a); err != nil {
		return err
	}
	if kept := h.KeptUnit(dir); kept != u.Name {
		return fmt.Errorf("the configuration in %s was recorded for %s, not for %s", dir, u.Name, kept)
	}
	changes, err := a.configChanges(u)
	if err != nil {
		return err
	}
	arrived, _, err := h.loadHostChanges(dir)
	if err != nil {
		return err
	}
	wanted := map[string]File{}
	for path, current := range changes {
		if _, saved := arrived.Before[path]; !saved {
			arrived.Before[path] = current
		}
		wanted[path] = u.Files[path]
	}
	arrived.User, arrived.Enabled = a.Name, u.Enabled
	if err := h.saveHostChanges(dir, arrived); err != nil {
		return err
	}
	if err := a.writeEntries(wanted); err != nil {
		return fmt.Errorf("install the server's configuration: %w", err)
	}
	return h.SetNote(dir, installedNote, "yes")
}

// RestoreConfig undoes InstallConfig, after a copy that was never served here has left dir.
func (h Host) RestoreConfig(ctx context.Context, dir string) error {
	arrived, found, err := h.loadHostChanges(dir)
	if err != nil || !found {
		return err
	}
	a, err := Lookup(arrived.User)
	if err != nil {
		return err
	}
	if err := h.SetNote(dir, installedNote, ""); err != nil {
		return err
	}
	if err := a.writeEntries(arrived.Before); err != nil {
		return fmt.Errorf("restore this host's configuration: %w", err)
	}
	// Debian's generator may have made the unit a part of the boot.
	if h.Systemd {
		if _, err := systemctl(ctx, "daemon-reload"); err != nil {
			return err
		}
	}
	return h.SetNote(dir, replacedNote, "")
}

// FinishUnit completes the arrival of a served copy. The unit is enabled as on the source, and the replaced
// configuration files are saved for the operator. FinishUnit reloads systemd, which is too slow to run while clients
// are waiting.
func (h Host) FinishUnit(ctx context.Context, dir string) error {
	unit := h.KeptUnit(dir)
	if unit == "" {
		return nil
	}
	arrived, found, err := h.loadHostChanges(dir)
	if err != nil {
		return err
	}
	if !found {
		return h.SetNote(dir, installedNote, "yes") // the server was adopted with these files
	}
	if err := h.saveReplaced(arrived.Before); err != nil {
		return err
	}
	clear(arrived.Before) // or each retry of the next step would save them again
	if err := h.saveHostChanges(dir, arrived); err != nil {
		return err
	}
	if err := setEnabled(ctx, unit, arrived.Enabled); err != nil {
		return err
	}
	return h.SetNote(dir, replacedNote, "")
}

// saveReplaced writes the regular files among the replaced entries to a new directory below savedDir.
func (h Host) saveReplaced(files map[string]File) error {
	root := filepath.Join(h.savedDir(), time.Now().UTC().Format("20060102T150405Z"))
	for path, f := range files {
		if f.missing() || !f.Mode.IsRegular() {
			continue
		}
		if err := os.MkdirAll(filepath.Join(root, filepath.Dir(path)), 0o700); err != nil {
			return err
		}
		if err := atomicfile.Replace(filepath.Join(root, path), f.Data, 0o600); err != nil {
			return err
		}
	}
	return nil
}

// isEnabled reports whether an administrator or a package has enabled a unit.
func isEnabled(unit string) bool {
	links, _ := filepath.Glob(filepath.Join(hostcmd.UnitDir, "*.wants", unit)) // Glob fails only on a bad pattern
	return len(links) > 0
}

// setEnabled enables unit if listed in enabled, and disables unit otherwise. Listed units from the PartOf property are
// enabled too. All other names are ignored, because the list comes from a file that the server's user can write.
func setEnabled(ctx context.Context, unit string, enabled []string) error {
	state, err := readUnit(ctx, unit, "PartOf")
	if err != nil {
		return err
	}
	for _, name := range append(strings.Fields(state["PartOf"]), unit) {
		verb := "enable"
		switch wanted := slices.Contains(enabled, name); {
		case wanted == isEnabled(name), !wanted && name != unit:
			continue
		case !wanted:
			verb = "disable"
		}
		// systemctl would also run update-rc.d, which cannot write from within the agent's sandbox.
		_, err := Self().Run(ctx, "env", "SYSTEMCTL_SKIP_SYSV=1", "systemctl", verb, "--no-reload", name)
		if err != nil {
			return err
		}
	}
	_, err = systemctl(ctx, "daemon-reload")
	return err
}
