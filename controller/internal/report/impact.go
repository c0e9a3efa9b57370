package report

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/dustin/go-humanize/english"

	"github.com/naradctl/naradctl-plane/internal/cluster"
	"github.com/naradctl/naradctl-plane/internal/reporttext"
)

// effect classifies the impact on the clients of a partition. A greater value is worse.
type effect int

const (
	unaffected effect = iota
	mayRefuseWrites
	mayBeDown // a service outlives its agent, so the agent's silence proves nothing about it
	refusesWrites
	damaged
	down
)

// predicates has the singular and the plural of each effect.
var predicates = map[effect][2]string{
	mayRefuseWrites: {"may refuse writes", "may refuse writes"},
	mayBeDown:       {"may be down", "may be down"},
	refusesWrites:   {"refuses writes", "refuse writes"},
	damaged:         {"is damaged", "are damaged"},
	down:            {"is down", "are down"},
}

// maxLogsNamed bounds the log topics in one clause of a summary. Services have no such bound.
const maxLogsNamed = 3

// partitionEffect is an effect on one partition.
type partitionEffect struct {
	partition cluster.PartitionID
	effect    effect
}

// effects has the effect of one problem on logs and on services.
type effects struct{ logs, services effect }

// on returns the harm to some partitions.
func (e effects) on(topics map[cluster.TopicID]cluster.Topic, list ...cluster.PartitionID) (out []partitionEffect) {
	for _, p := range list {
		h := partitionEffect{p, e.logs}
		if topics[p.Topic].Store != "" {
			h.effect = e.services
		}
		if h.effect != unaffected {
			out = append(out, h)
		}
	}
	return out
}

// impact has the worst effect of a group's findings on each partition.
type impact map[cluster.PartitionID]effect

func (m impact) add(harms []partitionEffect) {
	for _, h := range harms {
		m[h.partition] = max(m[h.partition], h.effect)
	}
}

// worst returns the worst effects on logs and on services.
func (m impact) worst(topics map[cluster.TopicID]cluster.Topic) (e effects) {
	for p, suffered := range m {
		if topics[p.Topic].Store == "" {
			e.logs = max(e.logs, suffered)
		} else {
			e.services = max(e.services, suffered)
		}
	}
	return e
}

// text returns clauses such as "shop and 3 of 6 partitions of orders are down". Those with services come first.
func (m impact) text(topics map[cluster.TopicID]cluster.Topic) string {
	var withServices, others []string
	for e := down; e > unaffected; e-- {
		indexes := map[cluster.TopicID][]uint32{}
		for p, suffered := range m {
			if _, exists := topics[p.Topic]; exists && suffered == e {
				indexes[p.Topic] = append(indexes[p.Topic], p.Index)
			}
		}
		switch text, hasService := clause(topics, indexes, e); {
		case hasService:
			withServices = append(withServices, text)
		case text != "":
			others = append(others, text)
		}
	}
	clauses := append(withServices, others...)
	if last := len(clauses) - 1; last > 0 {
		clauses[last] = "and " + clauses[last]
	}
	return strings.Join(clauses, ", ")
}

// clause states one effect on the partitions with the given indexes. It is empty if there are none.
func clause(
	topics map[cluster.TopicID]cluster.Topic, indexes map[cluster.TopicID][]uint32, e effect,
) (text string, hasService bool) {
	// Counts come after all plain names, because "2 of 10 partitions of orders and payments" reads as two partitions.
	var services, logs, counts []string
	var logsNamed, otherTopics, otherPartitions int
	plural := len(indexes) > 1
	byName := func(a, b cluster.TopicID) int {
		return cmp.Or(reporttext.CompareNames(topics[a].Name, topics[b].Name), cmp.Compare(a, b))
	}
	for _, id := range slices.SortedFunc(maps.Keys(indexes), byName) {
		t, count := topics[id], len(indexes[id])
		list := &logs
		switch {
		case t.Store != "":
			list, hasService = &services, true
		case logsNamed < maxLogsNamed:
			logsNamed++
		default:
			otherTopics, otherPartitions = otherTopics+1, otherPartitions+count
			continue
		}
		switch {
		case count >= int(t.Partitions):
			*list = append(*list, t.Name)
		case count == 1:
			*list = append(*list, cluster.FormatPartition(t.Name, indexes[id][0]))
		default:
			counts = append(counts, fmt.Sprintf("%d of %d partitions of %s", count, t.Partitions, t.Name))
			plural = true
		}
	}
	if otherTopics > 0 {
		counts = append(counts, partitions(otherPartitions)+" of "+english.Plural(otherTopics, "other topic", ""))
	}
	names, predicate := slices.Concat(services, logs, counts), predicates[e][0]
	if len(names) == 0 {
		return "", false
	}
	if plural {
		predicate = predicates[e][1]
	}
	return english.WordSeries(names, "and") + " " + predicate, hasService
}
