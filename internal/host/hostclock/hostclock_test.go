package hostclock

import (
	"testing"
	"time"
	"unsafe"
)

// stepped returns t as it would read if the wall clock had been set meanwhile: another date, the same monotonic
// reading.
func stepped(t *testing.T, at time.Time, by time.Duration) time.Time {
	t.Helper()
	out := at
	// The first word of a time with a monotonic reading holds the wall's seconds above 30 bits of nanoseconds.
	*(*uint64)(unsafe.Pointer(&out)) += uint64(by/time.Second) << 30
	if d := out.Round(0).Sub(at.Round(0)); d != by || out.Sub(at) != 0 {
		t.Fatalf("the wall clock moved by %s, want %s", d, by)
	}
	return out
}

// TestSuspensionsCount: what passes between two readings is what has passed for the others.
func TestSuspensionsCount(t *testing.T) {
	const second, hour = time.Second, time.Hour
	start := time.Now()
	for _, tc := range []struct {
		what                   string
		monotonic, wall, slept time.Duration
		want                   time.Duration
	}{
		{"nothing special", second, second, 0, second},
		{"a suspended host", second, hour, hour - second, hour},
		{"a suspended host whose wall clock is not right yet", second, second, hour, hour + second},
		{"a virtual machine that was stopped", second, hour, 0, hour},
		{"a wall clock that is set back", second, -hour, 0, second},
		{"readings that are apart", second, second, 5 * time.Millisecond, second},
	} {
		var c Clock
		before := c.read(start, hour)
		now := start.Add(tc.monotonic)
		after := c.read(stepped(t, now, tc.wall-tc.monotonic), hour+tc.slept)
		if got := after.Sub(before); got != tc.want {
			t.Errorf("%s: %s have passed, want %s", tc.what, got, tc.want)
		}
		// Once is enough.
		again := c.read(stepped(t, now.Add(second), tc.wall-tc.monotonic), hour+tc.slept)
		if got := again.Sub(after); got != second {
			t.Errorf("a second after %s: %s have passed", tc.what, got)
		}
	}
}

// TestNowIsTheTime: on a host that was not suspended the clock is that of time.Now.
func TestNowIsTheTime(t *testing.T) {
	var c Clock
	c.Now()
	before := time.Now()
	now := c.Now()
	if now.Before(before) || now.After(time.Now().Add(minJump)) {
		t.Fatalf("%s is not between %s and now", now, before)
	}
}
