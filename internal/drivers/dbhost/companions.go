package dbhost

import (
	"encoding/json"
	"fmt"
	"slices"
	"strings"

	"github.com/naradctl/naradctl-plane/internal/cmdline"
	"github.com/naradctl/naradctl-plane/internal/host/hostcmd"
	"github.com/naradctl/naradctl-plane/internal/host/systemd"
)

// A server's companions are its backup timers and similar units; see systemd.Root.Companions. Companions may run as
// root, and may need storage that the new host lacks. The agent therefore only lists the companions, for an operator to
// enable.

// companionsNote lists the companions that a server had on an earlier host, and that this host has not enabled yet.
const companionsNote = "missing-companions"

// CompanionList is the part of an offer's spec that names the server's companions. An older source omits it.
type CompanionList struct {
	Companions []string `json:"companions,omitempty"`
}

// OfferCompanions lists the companions of the server in dir, including those that an earlier move has left behind.
func (h Host) OfferCompanions(dir string) CompanionList {
	names := append(systemd.Local.Companions(h.Note(dir, unitNote)), h.MissingCompanions(dir)...)
	return CompanionList{slices.Compact(slices.Sorted(slices.Values(names)))}
}

// CompareCompanions returns the companions in an offer's spec that this host has not enabled.
func (Host) CompareCompanions(spec []byte) []string {
	var offered CompanionList
	_ = json.Unmarshal(spec, &offered) // Preflight reports a malformed spec
	return systemd.Local.NotEnabled(offered.Companions)
}

// ExpectCompanions records the companions that the server in dir lacks. It writes only if they have changed.
func (h Host) ExpectCompanions(dir string, units []string) error {
	if text := strings.Join(units, " "); text != h.Note(dir, companionsNote) {
		return h.SetNote(dir, companionsNote, text)
	}
	return nil
}

// MissingCompanions returns the expected companions that are still not enabled.
func (h Host) MissingCompanions(dir string) []string {
	return systemd.Local.NotEnabled(strings.Fields(h.Note(dir, companionsNote)))
}

// CompanionAdvice tells an operator how to replace missing companions. kept means that the server keeps its unit.
func (h Host) CompanionAdvice(units []string, kept bool) string {
	if !kept {
		return "set up replacements on the new host, where the server runs outside its package's unit"
	}
	enable := hostcmd.AsRoot(cmdline.New("systemctl", "enable", "--now").WithAll(units)).On(h.Address)
	if slices.ContainsFunc(units, func(unit string) bool { return !systemd.Local.Installed(unit) }) {
		return fmt.Sprintf("copy their unit files to the new host, and enable them with %q", enable)
	}
	return fmt.Sprintf("enable them with %q", enable)
}
