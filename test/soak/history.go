package main

import (
	"context"
	"errors"
	"fmt"
	"net"
	"net/http"
	"net/http/httptest"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/naradctl/naradctl-plane/internal/cluster"
	planev1 "github.com/naradctl/naradctl-plane/proto/naradplane/v1"
	"github.com/naradctl/naradctl-plane/test/rig/harness"
	"github.com/naradctl/naradctl-plane/test/rig/must"
)

const (
	fillTopic = "filler"
	// fillNodes is the number of simulated nodes, and of partitions that move to them.
	fillNodes   = 64
	fillTimeout = time.Hour
	// revisionsPerMove counts a start, a cancellation and the removal of the outcome.
	revisionsPerMove = 3
)

func fillNode(i uint32) string { return fmt.Sprintf("filler-%d", i) }

// fillHistory fills the retained history, which joins and decommissions alone would take hours to do. It restarts
// simulated nodes, which adds routine events, and cancels moves to them, which adds ended moves and other events.
func (s *soak) fillHistory(ctx context.Context) (h history) {
	ctx, cancel := context.WithTimeout(ctx, fillTimeout)
	defer cancel()
	must.Do(s.API.UpdateSettings(ctx, &planev1.Settings{RebalancePaused: new(true)}))
	must.Get(s.API.CreateTopic(ctx, fillTopic, fillNodes))
	must.Do(s.API.AwaitOpen(ctx, fillTopic))
	// The leader moves partitions only to nodes that answer its health checks.
	health := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		fmt.Fprint(w, `{"status":"ok"}`)
	}))
	defer health.Close()

	// Calling the leader first saves a forwarding hop.
	leader := s.Process(must.Get(s.API.Leader(ctx)))
	s.API.SetAddresses(append([]string{leader.Address}, s.ControllerAddresses()...))

	logged := time.Now()
	var restarted time.Time
	for round := uint64(1); !h.full(); round++ {
		// Moves come last, because a long event log makes each event more expensive.
		missing := fullHistory.moves - h.moves
		move := missing > 0 && h.revisions+revisionsPerMove*missing >= fullHistory.revisions
		if !move || time.Since(restarted) > 8*time.Second { // restarts stand in for heartbeats
			restarted = time.Now()
			s.concurrently(fillNodes, func(i uint32) error { return s.restart(ctx, i, round, health.Listener.Addr()) })
		}
		if move {
			s.concurrently(fillNodes, func(i uint32) error { return s.startAndCancel(ctx, i) })
		}
		h = s.history(ctx)
		if time.Since(logged) > 15*time.Second {
			s.log("filling the history: %s", h)
			logged = time.Now()
		}
	}
	s.log("the history has %s", h)
	s.removeFillers(ctx)
	must.Do(s.API.UpdateSettings(ctx, &planev1.Settings{RebalancePaused: new(false)}))
	return h
}

func (s *soak) history(ctx context.Context) history {
	moves := must.Get(harness.Call(ctx, s.API, harness.Clients.ListMoves,
		&planev1.ListMovesRequest{History: true, HistoryLimit: 1}))
	events := must.Get(harness.Call(ctx, s.API, harness.Clients.ListEvents, &planev1.ListEventsRequest{Limit: 1}))
	return history{
		revisions: int(events.GetRevision()), moves: int(moves.GetHistoryKept()), events: int(events.GetRetained()),
	}
}

// concurrently makes n calls. It only logs the first error, because the next round makes up for it.
func (s *soak) concurrently(n uint32, call func(i uint32) error) {
	var g errgroup.Group
	for i := range n {
		g.Go(func() error { return call(i) })
	}
	if err := g.Wait(); err != nil {
		s.log("filling the history: %v", err)
	}
}

func (s *soak) restart(ctx context.Context, node uint32, incarnation uint64, address net.Addr) error {
	_, err := harness.Call(ctx, s.API, harness.Clients.RegisterNode, &planev1.RegisterNodeRequest{
		NodeId: fillNode(node), StoreId: fillNode(node), Incarnation: incarnation, Address: address.String(),
	})
	return err
}

func (s *soak) startAndCancel(ctx context.Context, index uint32) error {
	_, startErr := s.API.StartMove(ctx, fillTopic, index, fillNode(index))
	_, err := harness.Call(ctx, s.API, harness.Clients.CancelMove,
		&planev1.CancelMoveRequest{Topic: fillTopic, Index: index})
	return errors.Join(startErr, err)
}

// removeFillers deletes the topic, and forgets the simulated nodes once they have been declared dead.
func (s *soak) removeFillers(ctx context.Context) {
	must.Get(harness.Call(ctx, s.API, harness.Clients.DeleteTopic,
		&planev1.DeleteTopicRequest{Name: fillTopic, RequestId: "delete-" + fillTopic}))
	for i := range uint32(fillNodes) {
		must.Do(harness.Poll(ctx, fillNode(i)+" is forgotten", func() error {
			_, err := harness.Call(ctx, s.API, harness.Clients.ForgetMember,
				&planev1.ForgetMemberRequest{Id: fillNode(i), AcceptLoss: true})
			if cluster.ReasonOf(err) == cluster.ReasonNotFound {
				return nil
			}
			return err
		}))
	}
}
