package hostclock

import (
	"time"

	"golang.org/x/sys/unix"
)

// suspended is how long the host has been suspended since it started. It may be too much by the time between two
// readings.
func suspended() time.Duration {
	var mono, boot unix.Timespec
	if unix.ClockGettime(unix.CLOCK_MONOTONIC, &mono) != nil || unix.ClockGettime(unix.CLOCK_BOOTTIME, &boot) != nil {
		return 0
	}
	return time.Duration(boot.Nano() - mono.Nano())
}
