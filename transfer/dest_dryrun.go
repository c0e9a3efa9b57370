package transfer

import (
	"cmp"
	"context"
	"fmt"
	"slices"

	"connectrpc.com/connect/v2"

	"github.com/naradctl/naradctl-plane/internal/cluster"
	"github.com/naradctl/naradctl-plane/internal/errtext"
	"github.com/naradctl/naradctl-plane/internal/health"
	"github.com/naradctl/naradctl-plane/internal/rpc/wire"
	nodev1 "github.com/naradctl/naradctl-plane/proto/naradnode/v1"
	"github.com/naradctl/naradctl-plane/proto/naradnode/v1/nodev1connect"
	planev1 "github.com/naradctl/naradctl-plane/proto/naradplane/v1"
	"github.com/naradctl/naradctl-plane/transfer/store"
)

// RegisterConnect registers the DryRunService on server.
func (m *Mover) RegisterConnect(server *connect.Server) {
	nodev1connect.RegisterDryRunServiceHandler(server, dryRunService{m})
}

// dryRunService runs the checks of a real move without starting one.
type dryRunService struct{ m *Mover }

func (s dryRunService) CheckSource(
	ctx context.Context, req *nodev1.CheckSourceRequest,
) (*nodev1.CheckSourceResponse, error) {
	p := cluster.PartitionID{Topic: cluster.TopicID(req.GetTopicId()), Index: req.GetIndex()}
	st, err := s.m.cfg.requireReplicating(p)
	if err != nil {
		return nil, err
	}
	ctx, offers := errtext.WithOffers(ctx)
	var offer *store.Offer
	if st.Down != nil && req.GetByOperator() && st.Down.IsDown(p) {
		offer, err = st.Down.ForecastDown(ctx, p)
	} else {
		offer, err = st.Replicating.Offer(ctx, p, 0)
	}
	res := &nodev1.CheckSourceResponse{Offer: offerToProto(offer)}
	if offer != nil {
		res.Offer.Plan.Steps = s.steps(offers)
	}
	if st.Located != nil {
		res.Directory = st.Located.Where(store.Copy{Partition: p, Place: store.Active})
	}
	return res, err
}

func (s dryRunService) CheckDestination(
	ctx context.Context, req *nodev1.CheckDestinationRequest,
) (*nodev1.CheckDestinationResponse, error) {
	p := cluster.PartitionID{Topic: cluster.TopicID(req.GetTopicId()), Index: req.GetIndex()}
	st, err := s.m.cfg.requireReplicating(p)
	if err != nil {
		return nil, err
	}
	if st.Placing != nil && req.GetOffer() == nil {
		return &nodev1.CheckDestinationResponse{}, st.Placing.CheckDirectory(p, req.GetDirectory())
	}
	offer := offerFromProto(req.GetOffer())
	ctx, offers := errtext.WithOffers(ctx)
	plan, where, err := preflightAt(ctx, st, p, offer, req.GetDirectory())
	if health.RemedyOf(err).Action == cluster.CancelMove { // the standby of a running move is beyond repair
		plan, err = store.Plan{Warm: true, Blockers: []string{err.Error()}}, nil
	}
	if err != nil {
		return nil, err
	}
	plan = s.m.forecastTail(ctx, p, plan, offer.Bytes)
	plan.Blockers, _ = s.m.blockers(p, plan)
	if err := s.m.forecastSpace(p, offer.Bytes, req.GetDirectory(), where); err != nil {
		plan.Blockers = append(plan.Blockers, err.Error())
	}
	if !plan.Warm && st.OldCopies != nil && s.m.hasOldCopy(p) {
		plan.Notes = append(plan.Notes, fmt.Sprintf("%s has an old copy: unless it is deleted first, the move sends "+
			"only what has changed since", s.m.cfg.ID))
	}
	forecast := planToProto(plan)
	forecast.DestinationDirectory, forecast.Steps = where, s.steps(offers)
	return &nodev1.CheckDestinationResponse{Forecast: forecast}, nil
}

// steps returns the commands that this node's checks have offered. Each command already names its hosts.
func (s dryRunService) steps(offers *errtext.Offers) []*planev1.HostStep {
	steps := wire.LinesToProto(offers.Lines())
	for _, step := range steps {
		step.NodeId, step.Reason = string(s.m.cfg.ID), cmp.Or(step.GetReason(), "then")
	}
	return steps
}

// hasOldCopy reports whether a move to this node would find a copy to reuse. The active copy that an earlier move has
// left counts, because the move quarantines it first.
func (m *Mover) hasOldCopy(p cluster.PartitionID) bool {
	all, _ := m.cfg.stores().CopiesOf(p) // the answer is only a hint
	return !m.Busy(p) && slices.ContainsFunc(all, func(c store.Copy) bool {
		return c.Place == store.Active || c.Place == store.Quarantined
	})
}
