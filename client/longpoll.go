package client

import (
	"cmp"
	"context"
	"math/rand/v2"
	"time"

	"github.com/naradctl/naradctl-plane/internal/backoff"
	nodev1 "github.com/naradctl/naradctl-plane/proto/naradnode/v1"
)

const (
	// pollProbeInterval is the time between health checks of an agent that serves a long poll.
	pollProbeInterval = 2 * time.Second
	// A consumer counts as busy if a response has at least busyBatch records, or as many as it asked for.
	busyBatch = 100
)

// consumed decides where the topic's next long poll goes. The agent that serves a poll connects to every owner, so an
// idle consumer stays with one agent. A busy consumer moves on to spread its load, and so does one whose agent failed
// or could not reach a partition.
func (r *routes) consumed(req *nodev1.ConsumeRequest, res *nodev1.ConsumeResponse, err error) {
	busy := len(res.GetRecords()) >= int(min(cmp.Or(req.GetMaxRecords(), busyBatch), busyBatch))
	if err == nil && !busy && len(res.GetUnavailable()) == 0 {
		return
	}
	r.lock.Lock()
	defer r.lock.Unlock()
	if t := r.of[req.GetTopic()]; t != nil {
		t.pollNumber.Store(rand.Uint64())
	}
}

// monitorPoll calls giveUp if the agent hangs before ctx ends, so that failover time does not depend on a poll's wait.
func (c *Client) monitorPoll(ctx context.Context, address string, giveUp func()) {
	timeout := max(c.opts.AttemptTimeout-pollProbeInterval, probeTimeout)
	for !c.agents.Conns.Hangs(ctx, address, timeout) {
		if !backoff.Sleep(ctx, pollProbeInterval) {
			return
		}
	}
	giveUp()
}
