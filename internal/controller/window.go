package controller

import (
	"sync"
	"time"
	_ "time/tzdata" // a window must work on hosts without a time zone database

	"github.com/naradctl/naradctl-plane/internal/cluster"
	"github.com/naradctl/naradctl-plane/internal/controller/snapshot"
)

// locations caches time zones by name, because the window is evaluated in every planning round.
var locations sync.Map

// windowAt evaluates the rebalance_window setting.
func windowAt(settings cluster.Settings, now time.Time) snapshot.Window {
	schedule, err := cluster.ParseWindow(settings.RebalanceWindow)
	if err != nil {
		return snapshot.Window{Err: err}
	}
	location, ok := locations.Load(schedule.Zone)
	if !ok {
		// "Local" would change with the leader.
		if location, err = time.LoadLocation(schedule.Zone); err != nil || schedule.Zone == "Local" {
			return snapshot.Window{Err: cluster.Invalid("rebalance_window",
				"unknown time zone %q: use an IANA name such as UTC or Europe/Berlin", schedule.Zone)}
		}
		locations.Store(schedule.Zone, location)
	}
	return snapshot.Window{Schedule: schedule, Now: now.In(location.(*time.Location))}
}

// nextMinute returns the next moment at which a window can open.
func nextMinute(now time.Time) time.Time { return now.Truncate(time.Minute).Add(time.Minute) }
