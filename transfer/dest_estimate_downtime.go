package transfer

import (
	"cmp"
	"context"
	"errors"
	"time"

	"github.com/naradctl/naradctl-plane/transfer/move"
)

const (
	// freezeRoundTrips is about how many round trips a file move's freeze takes, including TCP's slow start.
	freezeRoundTrips = 6
	// maxRefusalRest bounds the rest of a refused move, unless reading the source's files takes longer.
	maxRefusalRest = 2 * time.Minute
)

// expectedPause returns how long clients would wait for the freeze that follows the current catch-up.
func (r *run) expectedPause(st move.State) time.Duration {
	c := r.treeChanges()
	tail := c.rewritten + c.added
	if st.Ready {
		// A ready move has collected these changes over a whole rest. Its cutover copies them in one more pass, so the
		// freeze gets only what changes during that pass.
		tail = c.within(c.took + c.copyTime(tail))
	}
	return r.pauseWith(c.copyTime(tail))
}

// pauseNow returns how long clients would wait if the freeze began now.
func (r *run) pauseNow(st move.State) time.Duration {
	switch c := r.changes.Load(); {
	case st.Ready:
		return r.expectedPause(st)
	case c != nil:
		return r.pauseWith(c.copyTime(c.lag(r.m.cfg.Runtime.Now())))
	case st.NonConverged && st.Bandwidth > 0:
		return r.pauseWith(time.Duration(float64(st.Missing) / float64(st.Bandwidth) * float64(time.Second)))
	}
	return r.pauseWith(0)
}

// pauseWith adds the time on the link to the plan's estimate, or to the manifest's if there is none.
func (r *run) pauseWith(copying time.Duration) time.Duration {
	pause := cmp.Or(r.currentPlan().Pause, time.Duration(r.pause.Load())) + copying
	if r.changes.Load() != nil {
		pause += freezeRoundTrips * r.roundTrip()
	}
	return pause
}

// refusal is a freeze that the topic's limit has prevented because of a tree's measured changes. Only further passes
// can tell whether they have slowed down. The move shows as blocked during those passes, and rests between them.
type refusal struct {
	err          error
	pause, until time.Duration
}

// recheck repeats the preflight immediately before the freeze, because the copy may have taken hours. It returns
// the expected downtime.
func (r *run) recheck(ctx context.Context, st move.State) (time.Duration, error) {
	var refused *refusal
	defer func() { r.refused.Store(refused) }()
	plan, err := r.preflight(ctx)
	if err != nil {
		return 0, err
	}
	if plan.Warm != r.copier.warm() {
		return 0, errors.New("the method of the move has changed; starting a new attempt")
	}
	plan.Pause = r.pauseNow(st)
	err = r.admit(plan)
	if c := r.changes.Load(); c != nil && err != nil {
		now := r.m.cfg.Runtime.Now()
		rest := min(surveyRestFactor*(now-c.surveyedAt), maxRefusalRest)
		refused = &refusal{err, plan.Pause, max(now+rest, c.nextSurvey())}
	}
	return plan.Pause, err
}

// reviewRefusal forgets a refusal that no longer applies, and repeats one whose rest has not ended.
func (r *run) reviewRefusal() error {
	refused, plan := r.refused.Load(), r.currentPlan()
	if refused == nil {
		return nil
	}
	plan.Pause = refused.pause
	err := r.admit(plan)
	if err == nil || plan.Warm {
		r.refused.Store(nil)
	} else if r.m.cfg.Runtime.Now() < refused.until {
		return err
	}
	return nil
}
