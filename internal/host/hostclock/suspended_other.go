//go:build !linux

package hostclock

import "time"

func suspended() time.Duration { return 0 }
