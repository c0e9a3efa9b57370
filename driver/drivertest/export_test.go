package drivertest

import "time"

// The flawed drivers of these tests start their background work much sooner than a real engine would.
func init() { idleFor = 2 * time.Second }
