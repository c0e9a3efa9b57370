package execdriver

import (
	"slices"
	"strings"
)

// StopsUnit reports whether the partition's stop command names the given systemd unit.
func (d *Driver) StopsUnit(partition, unit string) bool {
	topic, index, _ := strings.Cut(partition, "/")
	placeholders := strings.NewReplacer("{partition}", partition, "{topic}", topic, "{index}", index)
	words := strings.Fields(placeholders.Replace(d.commands.Stop))
	return slices.Contains(words, unit) || slices.Contains(words, strings.TrimSuffix(unit, ".service"))
}
