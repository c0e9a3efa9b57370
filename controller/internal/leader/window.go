package leader

import (
	"regexp"
	"strings"
	"sync"
	"time"

	"github.com/naradctl/naradctl-plane/controller/internal/snapshot"
	"github.com/naradctl/naradctl-plane/internal/cluster"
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

var zoneWord = regexp.MustCompile(`[a-z]+`)

// withCanonicalZone corrects the case of a window's time zone. The corrected text is stored, so that leaders of any
// release can load the zone. Names with capitals inside a word, such as McMurdo, must be written exactly.
func withCanonicalZone(window string) string {
	schedule, err := cluster.ParseWindow(window)
	prefix, named := strings.CutSuffix(strings.TrimSpace(window), schedule.Zone)
	if err != nil || !named || schedule.Zone == "" {
		return window
	}
	capitalized := zoneWord.ReplaceAllStringFunc(strings.ToLower(schedule.Zone), func(word string) string {
		switch word {
		case "of", "au", "es":
			return word
		case "us", "utc", "uct", "gmt":
			return strings.ToUpper(word)
		}
		return strings.ToUpper(word[:1]) + word[1:]
	})
	for _, zone := range []string{schedule.Zone, capitalized, strings.ToUpper(schedule.Zone)} {
		if _, err := time.LoadLocation(zone); err == nil {
			return prefix + zone
		}
	}
	return window
}
