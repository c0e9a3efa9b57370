package main

import (
	"errors"
	"strings"
	"testing"
)

const hosts = minSamples * hostsPerSample

// samplesOf returns constant samples, to which extra is added for one resource.
func samplesOf(role, resource int, extra func(host int64) int64) []sample {
	samples := make([]sample, minSamples)
	for i := range samples {
		samples[i] = tolerance
		samples[i][role][resource] += extra(int64(i * hostsPerSample))
	}
	return samples
}

func TestJudgeTellsGrowthFromNoise(t *testing.T) {
	for role := range roles {
		for resource := range resources {
			limit, name := tolerance[role][resource], roleNames[role]+"' "+resourceNames[resource]
			for _, tc := range []struct {
				shape string
				extra func(host int64) int64
				want  error
			}{
				{"flat", func(int64) int64 { return 0 }, nil},
				{"sawtooth", func(i int64) int64 { return i % 15 * limit }, nil},
				{"final peak", func(i int64) int64 { return i / (hosts - 2*hostsPerSample) * 10 * limit }, nil},
				{"shrinking", func(i int64) int64 { return (hosts - i) * limit }, nil},
				{"leak", func(i int64) int64 { return i * limit / 20 }, errGrowth},
				{"late leak", func(i int64) int64 { return max(0, i-hosts/2) * limit / 5 }, errGrowth},
				{"leak under a sawtooth", func(i int64) int64 { return i%15*limit + i*limit/20 }, errGrowth},
				{"unmeasured", func(int64) int64 { return -limit }, errInconclusive},
			} {
				_, err := judge(fullHistory, samplesOf(role, resource, tc.extra))
				if !errors.Is(err, tc.want) || err != nil && !strings.Contains(err.Error(), name) {
					t.Errorf("%s, %s: got %v, want %v", name, tc.shape, err, tc.want)
				}
			}
		}
	}
}

func TestShortestRunFindsOneLeakPerHost(t *testing.T) {
	for role := range roles {
		for _, resource := range []int{goroutines, descriptors, files} {
			_, err := judge(fullHistory, samplesOf(role, resource, func(host int64) int64 { return host }))
			if !errors.Is(err, errGrowth) {
				t.Errorf("%s' %s: got %v", roleNames[role], resourceNames[resource], err)
			}
		}
	}
}

func TestJudgeFailsWithoutEvidence(t *testing.T) {
	flat, full := samplesOf(agents, files, func(int64) int64 { return 0 }), fullHistory
	for _, tc := range []struct {
		history history
		samples []sample
	}{
		{history{full.revisions - 1, full.moves, full.events}, flat},
		{history{full.revisions, full.moves - 1, full.events}, flat},
		{history{full.revisions, full.moves, full.events - 1}, flat},
		{full, flat[1:]},
		{full, nil},
	} {
		if _, err := judge(tc.history, tc.samples); !errors.Is(err, errInconclusive) {
			t.Errorf("%d samples with %s: got %v", len(tc.samples), tc.history, err)
		}
	}
}

// Each visitor receives its share of the partitions and returns it. A leak on one side of a move therefore reaches the
// permanent agents in only half of the moves.
func TestShortestRunFindsOneKilobytePerMove(t *testing.T) {
	const share = partitions / (permanentAgents + 1)
	for role := range roles {
		samples := samplesOf(role, steadyKiB, func(host int64) int64 { return host * share * 1000 >> 10 })
		if _, err := judge(fullHistory, samples); !errors.Is(err, errGrowth) {
			t.Errorf("%s: got %v", roleNames[role], err)
		}
	}
}
