package snapshot

import (
	"time"

	"github.com/naradctl/naradctl-plane/internal/cluster"
)

// Window is the rebalance window at one moment.
type Window struct {
	Schedule cluster.Window
	// Now is the moment in the schedule's time zone.
	Now time.Time
	// Err is set if the setting is invalid or its time zone is unknown. The window is then closed.
	Err error
}

// Closed reports whether balancing moves must wait.
func (w Window) Closed() bool { return w.Err != nil || !w.Schedule.Open(w.Now) }

// NextChange returns when the window next opens or closes, in its time zone, or the zero time if it never does.
func (w Window) NextChange() time.Time { return w.Schedule.NextChange(w.Now) }
