package transfer

import (
	"cmp"
	"context"
	"errors"
	"math"
	"sync/atomic"
	"time"

	"github.com/naradctl/naradctl-plane/internal/cluster"
	"github.com/naradctl/naradctl-plane/transfer/move"
)

const (
	// freezeRoundTrips is about how many round trips a file move's freeze takes, including TCP's slow start.
	freezeRoundTrips = 6
	// maxRefusalRest bounds the rest of a refused move, unless reading the source's files takes longer.
	maxRefusalRest = 2 * time.Minute
)

// forecast selects a move's method, predicts the downtime, and blocks a move that would exceed the topic's limit. Only
// the work in flight changes it. Any goroutine may read the predictions.
type forecast struct {
	*inbound
	link *link
	// plan is the result of the latest preflight.
	plan atomic.Pointer[movePlan]
	// changes is nil until a tree has been measured.
	changes atomic.Pointer[changeRates]
	// pause is the latest manifest's estimate of how long a freeze would make clients wait, in nanoseconds.
	pause atomic.Int64
	// refused is set while the measured changes of a tree exceed the topic's limit.
	refused atomic.Pointer[refusal]
}

// treeChanges returns what the move has measured of its tree. It is zero for other kinds of moves.
func (f *forecast) treeChanges() changeRates { return *cmp.Or(f.changes.Load(), &changeRates{}) }

// growth returns how many of the missing bytes need disk space.
func (f *forecast) growth(missing cluster.Bytes) cluster.Bytes {
	return missing - min(missing, f.treeChanges().inPlace)
}

// expectedPause returns how long clients would wait for the freeze that follows the current catch-up.
func (f *forecast) expectedPause(st move.State) time.Duration {
	c := f.treeChanges()
	tail := c.rewritten + c.added
	if st.Ready {
		// A ready move has collected these changes over a whole rest. The cutover begins with one more pass, so the
		// freeze gets only what changes during that pass.
		tail = c.within(c.took + c.copyTime(tail))
	}
	return f.pauseWith(c.copyTime(tail))
}

// pauseNow returns how long clients would wait if the freeze began now.
func (f *forecast) pauseNow(st move.State) time.Duration {
	switch c := f.changes.Load(); {
	case st.Ready:
		return f.expectedPause(st)
	case c != nil:
		return f.pauseWith(c.copyTime(c.lag(f.m.cfg.Runtime.Now())))
	case st.NonConverged && st.Bandwidth > 0:
		return f.pauseWith(time.Duration(float64(st.Missing) / float64(st.Bandwidth) * float64(time.Second)))
	}
	return f.pauseWith(0)
}

// pauseWith returns the expected downtime if the final copy takes the time copying. It adds the preflight's estimate,
// or else the manifest's, and for a tree also the round trips of the freeze.
func (f *forecast) pauseWith(copying time.Duration) time.Duration {
	pause := cmp.Or(f.currentPlan().Pause, time.Duration(f.pause.Load())) + copying
	if f.changes.Load() != nil {
		pause += freezeRoundTrips * f.link.roundTrip()
	}
	return pause
}

// refusal is a freeze that the topic's limit has prevented because of a tree's measured changes. Only further passes
// can tell whether the writes have slowed down. The move shows as blocked during those passes, and rests between them.
type refusal struct {
	err          error
	pause, until time.Duration
}

// recheck repeats the preflight immediately before the freeze, because the copy may have taken hours. It returns
// the expected downtime.
func (f *forecast) recheck(ctx context.Context, st move.State, warm bool) (time.Duration, error) {
	var refused *refusal
	defer func() { f.refused.Store(refused) }()
	plan, err := f.preflight(ctx)
	if err != nil {
		return 0, err
	}
	if plan.Warm != warm {
		return 0, errors.New("the method of the move has changed; starting a new attempt")
	}
	plan.Pause = f.pauseNow(st)
	err = f.admit(plan)
	if c := f.changes.Load(); c != nil && err != nil {
		now := f.m.cfg.Runtime.Now()
		rest := min(surveyRestFactor*(now-c.surveyedAt), maxRefusalRest)
		refused = &refusal{err, plan.Pause, max(now+rest, c.nextSurvey())}
	}
	return plan.Pause, err
}

// reviewRefusal rechecks a freeze that was refused for exceeding the topic's maximum pause. It clears a refusal that no
// longer applies. Otherwise it returns the refusal as an error until the next pass is due.
func (f *forecast) reviewRefusal() error {
	refused, plan := f.refused.Load(), f.currentPlan()
	if refused == nil {
		return nil
	}
	plan.Pause = refused.pause
	err := f.admit(plan)
	if err == nil || plan.Warm {
		f.refused.Store(nil)
	} else if f.m.cfg.Runtime.Now() < refused.until {
		return err
	}
	return nil
}

const (
	// surveyRestFactor keeps a move that only waits from reading the source's files for over a tenth of the time.
	surveyRestFactor = 9
	// minChangeWindow keeps a single write between two quick passes from counting as a high rate.
	minChangeWindow = time.Second
	// minRateSample is the size from which the duration of a pass reflects the link rather than its latency.
	minRateSample = 1 << 20
)

// changeRates describes how fast a tree changes and how fast it is copied. The zero value predicts no changes.
type changeRates struct {
	// The latest survey began at surveyedAt and lasted for took.
	surveyedAt, took time.Duration
	// syncedAt is the start of the latest survey whose findings have been copied, or zero.
	syncedAt time.Duration
	// During window, clients changed rewritten out of compared bytes, and wrote added new bytes.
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

// measured records a survey. added counts the missing bytes outside the ranges that the survey compared.
func (c changeRates) measured(began, ended time.Duration, s surveyResult, added cluster.Bytes) changeRates {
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
func (c changeRates) copied(n cluster.Bytes, elapsed time.Duration) changeRates {
	c.syncedAt, c.skipped, c.due = c.surveyedAt, n < c.due/2, 0
	if n > 0 && n >= min(minRateSample, c.sampleBytes) {
		c.sampleBytes, c.sampleTime = n, elapsed
	}
	return c
}

// nextSurvey returns when a move that only waits may survey again.
func (c changeRates) nextSurvey() time.Duration { return c.surveyedAt + (1+surveyRestFactor)*c.took }

// within predicts how many bytes differ after a time. Rewrites are assumed to be random, and so increasingly hit pages
// that have already changed.
func (c changeRates) within(d time.Duration) cluster.Bytes {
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
func (c changeRates) lag(now time.Duration) cluster.Bytes { return c.within(now - c.syncedAt) }

// copyTime predicts how long a pass over n bytes takes.
func (c changeRates) copyTime(n cluster.Bytes) time.Duration {
	if c.sampleBytes == 0 {
		return 0
	}
	return time.Duration(float64(c.sampleTime) * float64(n) / float64(c.sampleBytes))
}
