package cluster

import (
	"regexp"
	"slices"
	"strings"
)

var (
	unitPattern  = regexp.MustCompile(`^\w[\w.-]{0,99}(@\w[\w.-]{0,99})?\.service$`)
	unitInstance = regexp.MustCompile(`@.*\.service$`)
)

// IsUnitName reports whether name is that of a systemd service, and is safe as a file name and as an argument.
func IsUnitName(name string) bool { return unitPattern.MatchString(name) }

// UnitFile returns the name of the file that defines a systemd service. For an instance, that is its template.
func UnitFile(unit string) string { return unitInstance.ReplaceAllString(unit, "@.service") }

// HasUnitOf reports whether the node has the file of the systemd unit t.Unit, or the topic needs no unit.
func (n Node) HasUnitOf(t Topic) bool {
	store, _ := n.Keeps(t.Store)
	return t.Unit == "" || slices.Contains(strings.Fields(store.Units), UnitFile(t.Unit))
}

// CheckUnit returns a ReasonBlocked error unless n has the topic's systemd unit, or the topic needs no unit.
func (t Topic) CheckUnit(n Node) *Error {
	if n.HasUnitOf(t) {
		return nil
	}
	return Blocked(string(n.ID)+" does not have the unit "+UnitFile(t.Unit),
		"%s runs in %s, which node %s lacks: install the server's package there, and an agent of version 0.7 or later",
		t.Name, t.Unit, n.ID)
}

// LosesUnit reports whether replacing the topic's lost data with the files in dir on n takes the server out of its
// systemd unit. That happens if dir is not the topic's directory, or n lacks the unit.
func (t Topic) LosesUnit(n Node, dir string) bool {
	return t.Unit != "" && (dir != t.Directory || !n.HasUnitOf(t))
}
