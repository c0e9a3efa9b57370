package dbhost

import (
	"errors"
	"testing"
	"time"
)

func TestOnlyALastingRefusalIsReported(t *testing.T) {
	var r Refusal
	full, start := errors.New("full"), time.Now()
	for _, probe := range []struct {
		at          time.Duration
		found, want error
	}{{0, full, nil}, {4, full, nil}, {6, nil, nil}, {8, full, nil}, {13, full, full}, {15, nil, nil}} {
		if r.Observe(start.Add(probe.at*time.Second), probe.found); r.Lasting() != probe.want {
			t.Errorf("after %d s: got %v, want %v", probe.at, r.Lasting(), probe.want)
		}
	}
}
