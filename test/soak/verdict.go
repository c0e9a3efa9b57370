package main

import (
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/naradctl/naradctl-plane/fsm"
)

// history counts what the controllers have recorded.
type history struct{ revisions, moves, events int }

// routineEvents is how many routine events are kept in addition to fsm.EventLimit.
const routineEvents = 5_000

var fullHistory = history{fsm.DefaultHistoryLimit, fsm.EndedLimit, fsm.EventLimit + routineEvents}

func (h history) full() bool {
	return h.revisions >= fullHistory.revisions && h.moves >= fullHistory.moves && h.events >= fullHistory.events
}

func (h history) String() string {
	return fmt.Sprintf("%d of %d revisions, %d of %d moves and %d of %d events",
		h.revisions, fullHistory.revisions, h.moves, fullHistory.moves, h.events, fullHistory.events)
}

const (
	controllers = iota
	agents
	roles
)

const (
	heapKiB   = iota
	steadyKiB // heapKiB without the bounded structures that fill or cycle slowly
	anonymousKiB
	goroutines
	descriptors
	diskKiB
	stateKiB // diskKiB without write-ahead logs and backups
	files
	resources
)

var (
	roleNames     = [roles]string{"controllers", "agents"}
	resourceNames = [resources]string{
		"heap KiB", "steady heap KiB", "anonymous KiB", "goroutines", "descriptors", "disk KiB", "state KiB", "files",
	}
)

type usage [resources]int64

// sample holds the total usage of each role. Totals do not change when leadership, a watch or a partition moves.
type sample [roles]usage

func (s sample) String() string {
	var parts []string
	for resource, name := range resourceNames {
		parts = append(parts, fmt.Sprintf("%s %d+%d", name, s[controllers][resource], s[agents][resource]))
	}
	return strings.Join(parts, ", ")
}

// tolerance is the rise that does not count as growth. The controllers' covers cycles that can outlast a run: the Raft
// log is compacted every 10,000 entries, its files have 16 MiB, and Pebble compacts after several flushes. The agents'
// heap varies with pooled buffers and compressors that start late. The steady heap excludes all of these, so its
// tolerance covers little more than the error of sampling.
var tolerance = sample{
	controllers: {
		heapKiB: 20 << 10, steadyKiB: 400, anonymousKiB: 192 << 10, goroutines: 20, descriptors: 20,
		diskKiB: 128 << 10, stateKiB: 80 << 10, files: 25,
	},
	agents: {
		heapKiB: 6 << 10, steadyKiB: 400, anonymousKiB: 48 << 10, goroutines: 20, descriptors: 20,
		diskKiB: 64 << 10, stateKiB: 1 << 10, files: 25,
	},
}

const (
	hostsPerSample = 12
	// minSamples is enough for a leak of one goroutine, descriptor or file per host, or of 1 kB per move, to exceed the
	// tolerance.
	minSamples = 15
)

var (
	errInconclusive = errors.New("inconclusive")
	errGrowth       = errors.New("still growing")
)

// trend is a resource's level in the first and in the last third of the samples.
type trend struct {
	name                   string
	first, last, tolerance int64
}

func (t trend) String() string {
	return fmt.Sprintf("%-28s %8d -> %8d  %+7d, tolerance %d", t.name, t.first, t.last, t.last-t.first, t.tolerance)
}

// judge returns an error unless the samples show that nothing grows. h is the history before the first.
func judge(h history, samples []sample) (trends []trend, err error) {
	if !h.full() {
		return nil, fmt.Errorf("%w: the history has only %s", errInconclusive, h)
	}
	if len(samples) < minSamples {
		return nil, fmt.Errorf("%w: there are %d samples, and %d are needed",
			errInconclusive, len(samples), minSamples)
	}
	third := len(samples) / 3
	for role := range roles {
		for resource := range resources {
			var series []int64
			for _, s := range samples {
				series = append(series, s[role][resource])
			}
			t := trend{
				name:  roleNames[role] + "' " + resourceNames[resource],
				first: level(series[:third]), last: level(series[len(series)-third:]),
				tolerance: tolerance[role][resource],
			}
			trends = append(trends, t)
			switch {
			case slices.Min(series) <= 0:
				err = errors.Join(err, fmt.Errorf("%w: a sample lacks the %s", errInconclusive, t.name))
			case t.last-t.first > t.tolerance:
				err = errors.Join(err, fmt.Errorf("%w: the %s, from %d to %d", errGrowth, t.name, t.first, t.last))
			}
		}
	}
	return trends, err
}

// level returns the lower quartile. A leak raises it, whereas work in flight only adds peaks.
func level(series []int64) int64 { return slices.Sorted(slices.Values(series))[len(series)/4] }
