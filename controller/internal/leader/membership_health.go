package leader

import (
	"context"
	"sync"
	"time"

	"go.uber.org/zap"

	"github.com/naradctl/naradctl-plane/consensus"
	planev1 "github.com/naradctl/naradctl-plane/proto/naradplane/v1"
)

// peerTimeout bounds fetching the other controllers' state. For one that does not answer, only its consensus status is
// reported.
const peerTimeout = time.Second

// askPeers fetches the state of all other active members concurrently.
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
		if m.ID == st.Self || !m.Active || m.Address == "" {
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
	st := s.backend.Status()
	why := s.Problems()
	if len(why) == 0 || !st.IsLeader() {
		return
	}
	peers := s.askPeers(ctx, st)
	for _, m := range st.Members {
		if m.Role != consensus.Voter || peers[m.ID] == nil || len(peers[m.ID].GetProblems()) > 0 {
			continue
		}
		err := s.backend.TransferLeadership(ctx, m.ID)
		s.log.Warn("transferred leadership", zap.String("to", m.Name), zap.Strings("because", why), zap.Error(err))
		if err == nil {
			return
		}
	}
}
