package cli

import (
	"fmt"
	"io"
	"maps"
	"slices"

	"github.com/naradctl/naradctl-plane/internal/cmdline"
	planev1 "github.com/naradctl/naradctl-plane/proto/naradplane/v1"
)

// printGrowth prints where the added partitions are placed.
func printGrowth(w io.Writer, m *planev1.UpdateTopicResponse) {
	verb := "added"
	if m.GetDryRun() {
		verb = "would add"
	}
	for _, added := range m.GetAdded() {
		counts := map[string]int{}
		for _, owner := range added.GetOwners() {
			counts[owner]++
		}
		var nodes []string
		for _, node := range slices.Sorted(maps.Keys(counts)) {
			nodes = append(nodes, fmt.Sprintf("%d on %s", counts[node], node))
		}
		topic := added.GetTopic()
		if topic != m.GetTopic().GetName() {
			topic = "the follower " + topic
		}
		cmdline.Fprintf(w, "%s %s to %s: %s\n", verb, plural(len(added.GetOwners()), "partition"), topic,
			joinCapped(nodes))
	}
}

// printGrowthWarning explains what added partitions mean for the topic's clients.
func printGrowthWarning(w io.Writer, m *planev1.UpdateTopicResponse) {
	switch {
	case len(m.GetAdded()) == 0:
	case m.GetTopic().GetStore() != "":
		cmdline.Fprintf(w, `warning: the added services start empty, and no data is redistributed. An application that
chooses a partition by key must move its own data. Partitions cannot be removed again.
`)
	default:
		cmdline.Fprintf(w, `warning: about %d%% of the keys map to another partition afterwards. Stored records stay
where they are, so a key's new records can be consumed before its older ones. To keep key order, stop
the producers and let the consumers catch up first. Partitions cannot be removed again.
`, remappedPercent(m.GetPrevious().GetPartitions(), m.GetTopic().GetPartitions()))
	}
}

// remappedPercent returns the percentage of keys, rounded down, that change partition when a topic grows. Of every
// lcm(from, to) consecutive hashes, exactly `from` have the same remainder for both partition counts.
func remappedPercent(from, to uint32) uint32 {
	gcd := from
	for rest := to; rest != 0; {
		gcd, rest = rest, gcd%rest
	}
	return 100 * (to - gcd) / to
}
