package config

import (
	"testing"
	"time"
)

func TestDurationsAcceptDaysAndWeeks(t *testing.T) {
	for text, hours := range map[string]time.Duration{"7d": 168, "1.5d": 36, "1w2d12h": 228, "2 d": 48, "-1d": -24} {
		if got, err := ParseDuration(text); err != nil || got != hours*time.Hour {
			t.Errorf("%q: got %s, %v", text, got, err)
		}
	}
	for _, text := range []string{"d", "1.2.3d", "7dd", "1d2", "999999d"} {
		if got, err := ParseDuration(text); err == nil {
			t.Errorf("%q was accepted as %s", text, got)
		}
	}
}
