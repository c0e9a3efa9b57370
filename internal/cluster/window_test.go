package cluster

import (
	"testing"
	"time"
	_ "time/tzdata"
)

func TestWindow(t *testing.T) {
	const layout = "Mon 2006-01-02 15:04" // in UTC
	for _, tc := range []struct {
		window, now string
		open        bool
		next        string
	}{
		{"Mon-Fri 22:00-06:00", "Sat 2026-01-03 05:59", true, "Sat 2026-01-03 06:00"},
		{"Mon-Fri 22:00-06:00", "Sat 2026-01-03 06:00", false, "Mon 2026-01-05 22:00"},
		{"friday - monday", "Sun 2026-01-04 12:00", true, "Tue 2026-01-06 00:00"},
		{"Fri 22:00-06:00; Sat, Sun", "Fri 2026-01-02 22:00", true, "Mon 2026-01-05 00:00"},
		{"1:00-2:00 Asia/Kolkata", "Thu 2026-01-01 12:00", false, "Thu 2026-01-01 19:30"},
		{"01:00-02:00 America/Port-au-Prince", "Thu 2026-01-01 00:00", false, "Thu 2026-01-01 06:00"},
		// Daylight saving time skips this hour in March and repeats it in October.
		{"Sun 02:00-03:00 Europe/Berlin", "Sat 2026-03-28 12:00", false, "Sun 2026-04-05 00:00"},
		{"Sun 02:00-03:00 Europe/Berlin", "Sun 2026-10-25 00:00", true, "Sun 2026-10-25 02:00"},
		{"", "Thu 2026-01-01 00:00", true, time.Time{}.Format(layout)},
	} {
		w, errWindow := ParseWindow(tc.window)
		zone, errZone := time.LoadLocation(w.Zone)
		now, errNow := time.Parse(layout, tc.now)
		if errWindow != nil || errZone != nil || errNow != nil {
			t.Fatal(errWindow, errZone, errNow)
		}
		now = now.In(zone)
		if open, next := w.Open(now), w.NextChange(now).UTC().Format(layout); open != tc.open || next != tc.next {
			t.Errorf("%+v: got open %t until %s", tc, open, next)
		}
	}
}

func TestInvalidWindowsNameTheCause(t *testing.T) {
	for text, cause := range map[string]string{
		"nightly": "not a day", "Mon 22-06": "HH:MM-HH:MM", "25:00-26:00": "24:00", "01:00-01:00": "empty",
		"Mon UTC; Tue": "time zone at the end", " ": "days or hours", "Sat Sun": "commas",
		"01:00-02:00 Mon-Fri": "commas",
	} {
		_, err := ParseWindow(text)
		wantInvalid(t, text, err, cause)
	}
}

// Every valid window opens at some time.
func FuzzWindow(f *testing.F) {
	f.Add("Mon-Fri 22:00-06:00; Sat,Sun Europe/Berlin")
	f.Fuzz(func(t *testing.T, text string) {
		now := time.Unix(0, 0).UTC()
		if w, err := ParseWindow(text); err == nil && !w.Open(now) && w.NextChange(now).IsZero() {
			t.Fatalf("%q never opens", text)
		}
	})
}
