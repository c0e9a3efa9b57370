//go:build !faults

package faults

import (
	"net/http"
	"time"
)

// Enabled reports whether this binary has fault points.
const Enabled = false

// Hit does nothing in this binary.
func Hit(Event) error { return nil }

// Wall returns the wall clock reading of now.
func Wall(now time.Time) time.Time { return now.Round(0) }

// Timeout returns d in this binary.
func Timeout(d time.Duration) time.Duration { return d }

// Handler is nil in this binary.
func Handler() http.Handler { return nil }
