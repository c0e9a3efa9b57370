package transfer

import (
	"math"
	"time"

	"github.com/naradctl/naradctl-plane/internal/cluster"
)

const (
	// surveyRestFactor keeps a move that only waits from reading the source's files for over a tenth of the time.
	surveyRestFactor = 9
	// minChangeWindow keeps a single write between two quick passes from counting as a high rate.
	minChangeWindow = time.Second
	// minRateSample is the size from which the duration of a pass reflects the link rather than its latency.
	minRateSample = 1 << 20
)

// changes describes how fast a tree changes and how fast it is copied. The zero value predicts no changes.
type changes struct {
	// The latest survey began at surveyedAt and lasted for took.
	surveyedAt, took time.Duration
	// syncedAt is the start of the latest survey whose findings have been copied, or zero.
	syncedAt time.Duration
	// Within window, clients rewrote that many of the compared bytes, and added others.
	window                     time.Duration
	rewritten, compared, added cluster.Bytes
	// The next pass should copy due bytes, of which inPlace need no disk space. skipped means that the last pass copied
	// under half of its bytes, because their files had been replaced.
	due, inPlace cluster.Bytes
	skipped      bool
	// A recent pass copied sampleBytes in sampleTime.
	sampleBytes cluster.Bytes
	sampleTime  time.Duration
}

// measured records a survey, and the bytes that the manifest lists apart from those that it compared.
func (c changes) measured(began, ended time.Duration, s surveyed, added cluster.Bytes) changes {
	c.surveyedAt, c.took = began, ended-began
	c.due, c.inPlace = added+s.changed, s.changed
	if s.patched {
		c.due = added
	}
	if c.syncedAt > 0 { // otherwise the differences are of unknown age
		c.window = max(began-c.syncedAt, minChangeWindow)
		c.rewritten, c.compared, c.added = s.changed, s.compared, added
	}
	if c.due == 0 {
		c.syncedAt = began
	}
	return c
}

// copied records a complete pass.
func (c changes) copied(n cluster.Bytes, elapsed time.Duration) changes {
	c.syncedAt, c.skipped, c.due = c.surveyedAt, n < c.due/2, 0
	if n > 0 && n >= min(minRateSample, c.sampleBytes) {
		c.sampleBytes, c.sampleTime = n, elapsed
	}
	return c
}

// nextSurvey returns when a move that only waits may survey again.
func (c changes) nextSurvey() time.Duration { return c.surveyedAt + (1+surveyRestFactor)*c.took }

// within predicts how many bytes differ after a time. Rewrites are assumed to be random, so that they increasingly hit
// pages that have already changed.
func (c changes) within(d time.Duration) cluster.Bytes {
	if c.window == 0 || d <= 0 {
		return 0
	}
	windows := float64(d) / float64(c.window)
	n := float64(c.added) * windows
	if c.rewritten > 0 {
		unchanged := max(0, 1-float64(c.rewritten)/float64(c.compared))
		n += float64(c.compared) * (1 - math.Pow(unchanged, windows))
	}
	return cluster.Bytes(n + 0.5)
}

// lag predicts how many bytes differ now.
func (c changes) lag(now time.Duration) cluster.Bytes { return c.within(now - c.syncedAt) }

// copyTime predicts how long a pass over n bytes takes.
func (c changes) copyTime(n cluster.Bytes) time.Duration {
	if c.sampleBytes == 0 {
		return 0
	}
	return time.Duration(float64(c.sampleTime) * float64(n) / float64(c.sampleBytes))
}
