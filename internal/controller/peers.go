package controller

import (
	"context"
	"fmt"
	"sync"
	"time"

	"go.uber.org/zap"

	"github.com/naradctl/naradctl-plane/consensus"
	"github.com/naradctl/naradctl-plane/internal/health"
	planev1 "github.com/naradctl/naradctl-plane/proto/naradplane/v1"
)

// peerTimeout bounds fetching the other controllers' state. For one that does not answer, only its consensus status is
// reported.
const peerTimeout = time.Second

// askPeers fetches the state of all other active members concurrently.
func (c *Controller) askPeers(
	ctx context.Context, st consensus.Status,
) map[consensus.ID]*planev1.GetControllerStateResponse {
	out := map[consensus.ID]*planev1.GetControllerStateResponse{}
	if c.cfg.Ask == nil {
		return out
	}
	ctx, cancel := context.WithTimeout(ctx, peerTimeout)
	defer cancel()
	var mu sync.Mutex
	var wg sync.WaitGroup
	for _, m := range st.Members {
		if m.ID == st.Self || !m.Active || m.Address == "" {
			continue
		}
		wg.Go(func() {
			if res, err := c.cfg.Ask(ctx, m.Address); err == nil {
				mu.Lock()
				out[m.ID] = res
				mu.Unlock()
			}
		})
	}
	wg.Wait()
	return out
}

// Problems returns what is wrong with this controller's disk.
func (c *Controller) Problems() []string {
	if c.cfg.DiskHealth != nil {
		for _, p := range c.cfg.DiskHealth().Node {
			if p.Cause != health.DiskFull { // CheckDiskSpace gives a better message
				return []string{fmt.Sprintf("%s: %s; check the device and the kernel log", p.Cause, p.Detail)}
			}
		}
	}
	if err := c.cfg.Room(); err != nil {
		return []string{err.Error()}
	}
	return nil
}

// controllerProblems collects the problems of all controllers, including this one.
func (c *Controller) controllerProblems(ctx context.Context) map[consensus.ID][]string {
	st := c.backend.Status()
	out := map[consensus.ID][]string{st.Self: c.Problems()}
	for id, peer := range c.askPeers(ctx, st) {
		out[id] = peer.GetProblems()
	}
	return out
}

// StepDownIfUnhealthy transfers leadership to a healthy voter if this controller's disk is full or failing. Call it
// periodically. If there is no healthy voter, this controller keeps leading; a full disk blocks only new topics and
// moves.
func (c *Controller) StandBack(ctx context.Context) {
	st := c.backend.Status()
	why := c.Problems()
	if len(why) == 0 || !st.IsLeader() {
		return
	}
	well := c.askPeers(ctx, st)
	for _, m := range st.Members {
		if m.Role != consensus.Voter || well[m.ID] == nil || len(well[m.ID].GetProblems()) > 0 {
			continue
		}
		err := c.backend.TransferLeadership(ctx, m.ID)
		c.log.Warn("transferred leadership", zap.String("to", m.Name), zap.Strings("because", why), zap.Error(err))
		if err == nil {
			return
		}
	}
}
