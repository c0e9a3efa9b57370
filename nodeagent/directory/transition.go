package directory

import (
	"cmp"
	"errors"
	"fmt"
	"time"

	"github.com/naradctl/naradctl-plane/internal/health"
)

// attempt is a start or stop of a service that has not succeeded yet. The zero value means that there is none.
type attempt struct {
	since time.Time // when the first try began
	err   error     // the result of the latest finished try
}

// begin marks the start of a try. a must be a field of sl.view.
func (sl *slot) begin(a *attempt) {
	sl.view.Lock()
	defer sl.view.Unlock()
	a.since = cmp.Or(a.since, time.Now())
}

// finish records the result of a try, and reports whether it is a new error.
func (sl *slot) finish(a *attempt, err error) (changed bool) {
	sl.view.Lock()
	defer sl.view.Unlock()
	if err == nil {
		*a = attempt{}
		return false
	}
	changed = a.err == nil || a.err.Error() != err.Error()
	a.err = err
	return changed
}

// freezeProblem explains why a partition is neither served nor completely frozen. The error is nil if it is either.
func (sl *slot) freezeProblem() (health.Cause, error) {
	sl.view.Lock()
	defer sl.view.Unlock()
	switch c, thaw := sl.view.copies[activeSpot], sl.view.thaw; {
	case c == nil || !c.Frozen || !sl.view.open || sl.view.token != nil:
		return "", nil
	case c.Stranded != nil:
		return health.OpenFailed, errors.New(c.Stranded.Cause)
	case thaw.err != nil:
		return health.OpenFailed, fmt.Errorf("restart after a failed move: %w", thaw.err)
	case !thaw.since.IsZero():
		return health.Opening, errors.New("restarting the service after a failed move has not completed")
	}
	return health.CommandHung, errors.New("stopping the service for a move has not completed")
}
