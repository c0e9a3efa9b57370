//go:build faults && clock

package faults

import "time"

// test/cluster/chaos/clock.sh builds this binary with a patched standard library that offsets the wall clock by
// time.WallStep seconds. The monotonic clock is unaffected, as when an administrator sets the time.
func init() { setWallStep = func(seconds int64) { time.WallStep = seconds } }
