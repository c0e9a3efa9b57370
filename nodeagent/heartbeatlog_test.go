package nodeagent

import (
	"io"
	"testing"
	"time"

	"go.uber.org/zap"
	"go.uber.org/zap/zaptest/observer"
)

func TestFailingHeartbeatsAreLoggedSparingly(t *testing.T) {
	core, logged := observer.New(zap.InfoLevel)
	log, now := zap.New(core), time.Now()
	var h heartbeatLog
	for _, outage := range []struct{ seconds, lines int }{{2, 0}, {70, 3 + 1}, {5, 0}, {30, 1 + 1}} {
		for range outage.seconds {
			h.failed(log, now, now.Add(time.Second), io.EOF)
			now = now.Add(time.Second)
		}
		h.succeeded(log, now)
		h.succeeded(log, now)
		if got := logged.TakeAll(); len(got) != outage.lines {
			t.Errorf("an outage of %d s logs %v, want %d lines", outage.seconds, got, outage.lines)
		}
	}
}
