package cluster

import (
	"cmp"
	"fmt"
	"strings"
	"time"
)

// Property is a named value in the form that the command line accepts.
type Property struct{ Name, Value string }

// Config lists the properties of a topic that can be updated.
func (t Topic) Config() []Property {
	balance := "on"
	if t.BalanceOff {
		balance = "off"
	}
	cutover := "auto"
	if t.ManualCutover {
		cutover = "manual"
	}
	unlogged := "keep"
	if t.EmptyUnlogged {
		unlogged = "empty"
	}
	return []Property{
		{"retention", formatLimit(t.Retention, "forever")},
		{"require", cmp.Or(string(t.Require), "none")},
		{"balance", balance},
		{"max-pause", formatLimit(t.MaxPause, "unlimited")},
		{"cutover", cutover},
		{"dir", FormatDirectory(t.Directory)},
		{"unlogged", unlogged},
	}
}

// ConfigChanges lists the properties that differ, each as "name: old → new".
func ConfigChanges(before, after Topic) (changes []string) {
	if before.Partitions != after.Partitions {
		changes = append(changes, fmt.Sprintf("partitions: %d → %d", before.Partitions, after.Partitions))
	}
	old := before.Config()
	for i, p := range after.Config() {
		if p != old[i] {
			changes = append(changes, fmt.Sprintf("%s: %s → %s", p.Name, old[i].Value, p.Value))
		}
	}
	return changes
}

// formatLimit formats d without trailing zero units, such as "7d" or "1h30m".
func formatLimit(d time.Duration, zero string) string {
	const day = 24 * time.Hour
	switch {
	case d == 0:
		return zero
	case d%day == 0:
		return fmt.Sprintf("%dd", d/day)
	case d%time.Hour == 0:
		return fmt.Sprintf("%dh", d/time.Hour)
	case d%time.Minute == 0:
		return strings.TrimSuffix(d.String(), "0s")
	}
	return d.String()
}

// ValidateConfig returns a ReasonInvalid error if an updatable property is out of range.
func (t Topic) ValidateConfig() error {
	switch {
	case t.Retention < 0:
		return Invalid("retention", "must not be negative")
	case t.EmptyUnlogged && t.Store == "":
		return Invalid("empty_unlogged", "applies only to PostgreSQL, and %s is a log topic", t.Name)
	case t.Unit != "" && (t.Adopted.Path == "" || !IsUnitName(t.Unit)):
		return Invalid("unit", "%q is not the systemd service of an adopted server", t.Unit)
	case t.MaxPause < 0:
		return Invalid("max_pause", "must not be negative")
	}
	if err := t.ValidateDirectory(); err != nil {
		return err
	}
	canonical, err := ParseConstraints(string(t.Require))
	if err == nil && canonical != t.Require {
		return Invalid("require", "%q is not in canonical form (%s)", t.Require, canonical)
	}
	return err
}

// DefaultDirectory is the command line's word for an empty Topic.Directory.
const DefaultDirectory = "default"

// FormatDirectory formats a Topic.Directory.
func FormatDirectory(dir string) string { return cmp.Or(dir, DefaultDirectory) }

// ValidateDirectory returns a ReasonInvalid error unless moves could put the topic's data in t.Directory.
func (t Topic) ValidateDirectory() error {
	switch {
	case t.Unit != "" && t.Directory != t.Adopted.Path:
		return Invalid("directory", "must be %s, because %s runs in %s on every host", t.Adopted.Path, t.Name, t.Unit)
	case t.Directory == "":
		return nil
	case t.Imported:
		return Invalid("directory", "the imported shards of %s cannot share one path: choose the directory when "+
			"you move a shard", t.Name)
	case t.Adopted.Path == "":
		return Invalid("directory", "applies only to adopted data, and %s was not created by \"store adopt\"", t.Name)
	}
	return ValidateDirectory(t.Directory)
}

// RetainsLongerThan reports whether t keeps records that other would delete.
func (t Topic) RetainsLongerThan(other Topic) bool {
	return other.Retention > 0 && (t.Retention == 0 || t.Retention > other.Retention)
}

// CheckConstraints returns a ReasonBlocked error if n does not satisfy the topic's constraints.
func (t Topic) CheckConstraints(n Node) *Error {
	labels := n.EffectiveLabels()
	if t.Require.Match(labels, n.Zone) {
		return nil
	}
	return Blocked(fmt.Sprintf("%s does not satisfy %s", n.ID, t.Require),
		"topic %s requires %s, which node %s does not satisfy (labels: %s; zone: %s): "+
			`choose another node, or label this one with "cluster members label"`,
		t.Name, t.Require, n.ID, cmp.Or(labels, "none"), cmp.Or(n.Zone, "none"))
}
