package execdriver

import (
	"fmt"
	"strings"

	"github.com/naradctl/naradctl-plane/driver"
	"github.com/naradctl/naradctl-plane/internal/host/openfiles"
	"github.com/naradctl/naradctl-plane/internal/listen"
)

// StopWarning implements contract.Hooks.
func (d *Driver) StopWarning(p driver.Partition) string {
	stored, _ := d.stopWarnings.Load(p)
	warning, _ := stored.(string)
	return warning
}

// warningsIn returns the lines of a command's output that are marked as warnings, without the mark.
func warningsIn(output string) string {
	var warnings []string
	for line := range strings.Lines(output) {
		if text, ok := strings.CutPrefix(strings.TrimSpace(line), listen.WarningPrefix); ok {
			warnings = append(warnings, text)
		}
	}
	return strings.Join(warnings, "; ")
}

// sharingNotes names the containers that share a directory. Only the stop command knows which belong to the service.
func sharingNotes(dir string) (notes []string) {
	writers, readers := openfiles.Sharers(dir)
	if len(writers) > 1 {
		notes = append(notes, fmt.Sprintf("%sseveral containers can write to %s, those of %s: the move fails unless "+
			"the store's stop command stops them all", listen.WarningPrefix, dir, names(writers)))
	}
	if len(writers) > 0 && len(readers) > 0 {
		notes = append(notes, fmt.Sprintf("%s%s is mounted read-only for %s, which keeps seeing the old files unless "+
			"it is stopped", listen.WarningPrefix, dir, names(readers)))
	}
	return notes
}

func names(processes []openfiles.Process) string {
	list := make([]string, len(processes))
	for i, p := range processes {
		list[i] = p.String()
	}
	return strings.Join(list, ", ")
}
