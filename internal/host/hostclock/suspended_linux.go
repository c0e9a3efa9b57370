package hostclock

import (
	"time"

	"golang.org/x/sys/unix"
)

// suspended returns the host's total suspended time since boot. It may overestimate by the delay between its two clock
// readings.
func suspended() time.Duration {
	var mono, boot unix.Timespec
	if unix.ClockGettime(unix.CLOCK_MONOTONIC, &mono) != nil || unix.ClockGettime(unix.CLOCK_BOOTTIME, &boot) != nil {
		return 0
	}
	return time.Duration(boot.Nano() - mono.Nano())
}
