package leader

import "testing"

func TestTimeZonesInAnyCase(t *testing.T) {
	for window, want := range map[string]string{
		"sat utc":                      "sat UTC",
		"Sat,Sun europe/berlin":        "Sat,Sun Europe/Berlin",
		"01:00-02:00 AMERICA/NEW_YORK": "01:00-02:00 America/New_York",
		"Sat america/port-au-prince":   "Sat America/Port-au-Prince",
		"Sat etc/gmt+1":                "Sat Etc/GMT+1",
		"Sat Antarctica/McMurdo":       "Sat Antarctica/McMurdo",
		"Sat nowhere":                  "Sat nowhere",
		"Sat":                          "Sat",
		"":                             "",
	} {
		if got := withCanonicalZone(window); got != want {
			t.Errorf("%q: got %q, want %q", window, got, want)
		}
	}
}
