package nodeagent

import (
	"time"

	"go.uber.org/zap"
)

const (
	// heartbeatGrace is how long heartbeats may fail without a warning, so that not every agent logs an election.
	heartbeatGrace = 3 * time.Second
	// heartbeatWarnEvery is the minimum interval between warnings.
	heartbeatWarnEvery = 30 * time.Second
)

// heartbeatLog logs lasting failures of heartbeats, and their end. Only the session's goroutine uses it.
type heartbeatLog struct {
	since  time.Time // when the first of the consecutive failed heartbeats was sent, or zero
	warned time.Time
}

func (h *heartbeatLog) failed(log *zap.Logger, sent, now time.Time, err error) {
	if h.since.IsZero() {
		h.since = sent
	}
	if now.Sub(h.since) < heartbeatGrace || !h.warned.IsZero() && now.Sub(h.warned) < heartbeatWarnEvery {
		log.Debug("heartbeat not answered", zap.Error(err))
		return
	}
	h.warned = now
	log.Warn("heartbeats are failing: check the controllers and the network",
		zap.Duration("for", now.Sub(h.since)), zap.Error(err))
}

func (h *heartbeatLog) succeeded(log *zap.Logger, now time.Time) {
	if !h.since.IsZero() && h.warned.After(h.since) {
		log.Info("heartbeats succeed again", zap.Duration("after", now.Sub(h.since)))
	}
	h.since = time.Time{}
}
