package hostclock

import (
	"testing"
	"time"
	"unsafe"
)

// stepped returns at with its wall clock reading shifted and its monotonic reading unchanged, as if the clock had been
// set.
func stepped(t *testing.T, at time.Time, by time.Duration) time.Time {
	t.Helper()
	out := at
	// In a time.Time with a monotonic reading, the first word holds the wall clock's seconds above 30 bits of
	// nanoseconds.
	*(*uint64)(unsafe.Pointer(&out)) += uint64(by/time.Second) << 30
	if d := out.Round(0).Sub(at.Round(0)); d != by || out.Sub(at) != 0 {
		t.Fatalf("the wall clock moved by %s, want %s", d, by)
	}
	return out
}

// The time between two readings must match the time that has passed on other hosts.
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
		// A jump is counted only once.
		again := c.read(stepped(t, now.Add(second), tc.wall-tc.monotonic), hour+tc.slept)
		if got := again.Sub(after); got != second {
			t.Errorf("a second after %s: %s have passed", tc.what, got)
		}
	}
}

// On a host that was not suspended, Now agrees with time.Now.
func TestNowMatchesTimeNow(t *testing.T) {
	var c Clock
	c.Now()
	before := time.Now()
	now := c.Now()
	if now.Before(before) || now.After(time.Now().Add(minJump)) {
		t.Fatalf("%s is not between %s and now", now, before)
	}
}
