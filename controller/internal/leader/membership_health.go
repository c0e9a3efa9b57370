package leader

import (
	"cmp"
	"context"
	"slices"
	"sync"
	"time"

	"go.uber.org/zap"

	"github.com/naradctl/naradctl-plane/consensus"
	planev1 "github.com/naradctl/naradctl-plane/proto/naradplane/v1"
)

// peerTimeout bounds fetching the other controllers' state. For one that does not answer, only its consensus status is
// reported.
const peerTimeout = time.Second

// askPeers fetches the state of all other active or stalled members concurrently.
func (s *MembershipService) askPeers(
	ctx context.Context, st consensus.Status,
) map[consensus.ID]*planev1.GetControllerStateResponse {
	out := map[consensus.ID]*planev1.GetControllerStateResponse{}
	if s.cfg.Ask == nil {
		return out
	}
	ctx, cancel := context.WithTimeout(ctx, peerTimeout)
	defer cancel()
	var mu sync.Mutex
	var wg sync.WaitGroup
	for _, m := range st.Members {
		if m.ID == st.Self || !m.Active && !m.Stalled || m.Address == "" {
			continue
		}
		wg.Go(func() {
			if res, err := s.cfg.Ask(ctx, m.Address); err == nil {
				mu.Lock()
				out[m.ID] = res
				mu.Unlock()
			}
		})
	}
	wg.Wait()
	return out
}

// controllerProblems collects the problems of all controllers, including this one.
func (s *MembershipService) controllerProblems(ctx context.Context) map[consensus.ID][]string {
	st := s.backend.Status()
	out := map[consensus.ID][]string{st.Self: s.Problems()}
	for id, peer := range s.askPeers(ctx, st) {
		out[id] = peer.GetProblems()
	}
	return out
}

// StepDownIfUnhealthy transfers leadership to a healthy voter if this controller's disk is full or failing. Call it
// periodically. If there is no healthy voter, this controller keeps leading; a full disk blocks only new topics and
// moves.
func (s *MembershipService) StepDownIfUnhealthy(ctx context.Context) {
	if why := s.Problems(); len(why) > 0 {
		s.handOver(ctx, why, nil)
	}
}

// handOver transfers leadership to a healthy voter, and reports whether one has taken over. accept, unless it is nil,
// narrows the choice.
func (s *MembershipService) handOver(ctx context.Context, why []string, accept func(consensus.MemberStatus) bool) bool {
	for _, m := range s.healthySuccessors(ctx) {
		if accept != nil && !accept(m) {
			continue
		}
		err := s.backend.TransferLeadership(ctx, m.ID)
		s.log.Warn("transferred leadership", zap.String("to", m.Name), zap.Strings("because", why), zap.Error(err))
		if err == nil {
			return true
		}
	}
	return false
}

// healthySuccessors returns the other voters that answer and report no problem, the most up-to-date first. It returns
// none unless this controller leads.
func (s *MembershipService) healthySuccessors(ctx context.Context) (healthy []consensus.MemberStatus) {
	st := s.backend.Status()
	if !st.IsLeader() {
		return nil
	}
	peers := s.askPeers(ctx, st)
	for _, m := range st.Members {
		if m.Role == consensus.Voter && !m.Stalled && peers[m.ID] != nil && len(peers[m.ID].GetProblems()) == 0 {
			healthy = append(healthy, m)
		}
	}
	slices.SortStableFunc(healthy, func(a, b consensus.MemberStatus) int { return cmp.Compare(a.Lag, b.Lag) })
	return healthy
}

const (
	// diskCheckInterval is how often the leader reads the result of its disk probe.
	diskCheckInterval = time.Second
	// diskChecks is how many consecutive checks must find a better leader. The checks outlast the interval between
	// probes, because the controllers notice a shared fault at different times.
	diskChecks = 4
	// diskHandOverPause is the least time between two handovers by one controller because of its disk probe.
	diskHandOverPause = 10 * time.Minute
)

// watchDisk transfers leadership if this controller's disk fails its probe. The backend notices only a disk that blocks
// pending work, so an idle leader would otherwise delay the next command.
func (s *MembershipService) watchDisk(ctx context.Context) {
	tick := time.NewTicker(diskCheckInterval)
	defer tick.Stop()
	var resume time.Time
	for failed := 0; ; {
		select {
		case <-ctx.Done():
			return
		case <-s.backend.Done():
			return
		case <-tick.C:
		}
		why := s.probeProblems()
		if failed++; len(why) == 0 || s.now().Before(resume) || !s.replaceable(ctx) {
			failed = 0
		}
		if failed >= diskChecks && s.handOver(ctx, why, nil) {
			resume = s.now().Add(diskHandOverPause)
		}
	}
}

// replaceable reports whether the healthy controllers can elect a leader without this controller, whose vote needs a
// write to its disk.
func (s *MembershipService) replaceable(ctx context.Context) bool {
	st, healthy := s.backend.Status(), len(s.healthySuccessors(ctx))
	if st.Keeper != "" {
		return healthy > 0
	}
	voters := 0
	for _, m := range st.Members {
		if m.Role == consensus.Voter {
			voters++
		}
	}
	return healthy > voters/2
}
