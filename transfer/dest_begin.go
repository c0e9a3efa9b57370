package transfer

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"connectrpc.com/connect/v2"
	"go.uber.org/zap"
	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/naradctl/naradctl-plane/internal/cluster"
	"github.com/naradctl/naradctl-plane/internal/extension"
	"github.com/naradctl/naradctl-plane/internal/health"
	nodev1 "github.com/naradctl/naradctl-plane/proto/naradnode/v1"
	"github.com/naradctl/naradctl-plane/proto/naradnode/v1/nodev1connect"
	planev1 "github.com/naradctl/naradctl-plane/proto/naradplane/v1"
	"github.com/naradctl/naradctl-plane/transfer/move"
	"github.com/naradctl/naradctl-plane/transfer/store"
)

// errPreflight marks the errors of checks that block a move before anything is stopped.
var errPreflight = errors.New("preflight failed")

// beforeFreezeError marks a failure of the preparing phase that happened before the freeze was requested.
type beforeFreezeError struct{ error }

func (e beforeFreezeError) Unwrap() error { return e.error }

// replicating returns the store of p if it has preflight checks and warm moves, and nil otherwise.
func replicating(st store.PartitionStore, p cluster.PartitionID) (store.Replicating, error) {
	r, _, err := optional[store.Replicating](st, p)
	return r, err
}

// requireReplicating is replicating for requests that are invalid for other stores.
func requireReplicating(st store.PartitionStore, p cluster.PartitionID) (store.Replicating, error) {
	r, err := replicating(st, p)
	if err == nil && r == nil {
		err = cluster.Invalid("partition", "the store of %s has no preflight checks or warm moves", p)
	}
	return r, err
}

// movePlan is the method of an attempt. The zero value is a file move without an estimate.
type movePlan struct {
	store.Plan
	bytes cluster.Bytes
	// stopped means that clients are already waiting, so that blocking the move would only prolong the downtime.
	stopped bool
}

// planMove runs the preflight checks of both nodes and selects the method.
func (r *run) planMove(ctx context.Context) (movePlan, error) {
	st, err := replicating(r.m.cfg.Store, r.p)
	if st == nil || err != nil {
		return movePlan{}, err
	}
	req := &nodev1.BeginRequest{Move: moveRef(r.p, r.move), Destination: string(r.m.cfg.ID), OfferOnly: true}
	res, err := askSource(ctx, r, r.m.longCall(), peer.Begin, req)
	switch {
	case err != nil:
		return movePlan{}, fmt.Errorf("begin at %s: %w", r.sourceID, err)
	case res.GetManifest() != nil:
		reason := fmt.Sprintf("%s runs a release without preflight checks and warm moves", r.sourceID)
		return movePlan{Plan: store.Plan{Reason: reason}}, nil
	case res.GetOffer() == nil:
		return movePlan{stopped: true}, nil
	}
	offer := offerFromProto(res.GetOffer())
	ctx, cancel := r.m.cfg.Runtime.Timeout(ctx, r.m.longCall())
	defer cancel()
	plan, err := st.Preflight(ctx, r.p, offer)
	return movePlan{Plan: plan, bytes: offer.Bytes}, err
}

func (r *run) currentPlan() movePlan { return *cmp.Or(r.plan.Load(), &movePlan{}) }

// preflight plans an attempt, publishes the plan and returns an error if the move must not proceed.
func (r *run) preflight(ctx context.Context) (movePlan, error) {
	plan, err := r.planMove(ctx)
	if err == nil {
		plan, err = r.keepReadyStandby(ctx, plan)
	}
	if err != nil {
		return plan, err
	}
	if old := r.currentPlan(); old.Warm != plan.Warm || old.Reason != plan.Reason {
		r.log.Info("move method selected", zap.Bool("warm", plan.Warm), zap.String("fallback_reason", plan.Reason),
			zap.Duration("expected_pause", plan.Pause))
	}
	r.plan.Store(&plan)
	return plan, r.admit(plan)
}

// keepReadyStandby blocks a move with a manual cutover instead of letting it fall back to files. Its operator has seen
// a ready standby, and consents to a cutover by that method only.
func (r *run) keepReadyStandby(ctx context.Context, plan movePlan) (movePlan, error) {
	st, ok, _ := optional[extension.DirectoryStore](r.m.cfg.Store, r.p)
	if plan.Warm || plan.stopped || !ok || !st.HasReadyStandby(r.p, r.move) {
		return plan, nil
	}
	v, err := r.m.cfg.readMove(ctx, r.p, r.move)
	if err != nil || v.Assignment == nil {
		return plan, err
	}
	manual := v.Assignment.ManualCutover
	if r.m.cfg.Topic != nil {
		topic, _ := r.m.cfg.Topic(r.p.Topic)
		manual = manual || topic.ManualCutover
	}
	if manual {
		plan.Plan = store.Plan{Warm: true, Notes: plan.Notes, Blockers: append(slices.Clone(plan.Blockers),
			plan.Reason+": change that to use the ready standby, or cancel the move and start it again to copy files")}
	}
	return plan, nil
}

// rehearseCutover runs the checks that precede a freeze, for a held move. It disturbs no client.
func (r *run) rehearseCutover(ctx context.Context, st move.State) error {
	if err := r.copier.rehearse(ctx); err != nil {
		return err
	}
	if _, err := r.recheck(ctx, st); err != nil {
		return err
	}
	// The copy grows for as long as it waits.
	return r.m.makeRoom(ctx, r.p, r.growth(st.Missing))
}

func (r *run) admit(plan movePlan) error {
	if blockers, remedy := r.m.blockers(r.p, plan.Plan); len(blockers) > 0 && !plan.stopped {
		return health.WithRemedy(fmt.Errorf("%w: %s", errPreflight, strings.Join(blockers, "; ")), remedy)
	}
	return nil
}

// blockers returns the plan's blockers. If its pause exceeds the topic's limit, it adds one, with the remedy.
func (m *Mover) blockers(p cluster.PartitionID, plan store.Plan) ([]string, cluster.Remedy) {
	if m.cfg.Topic == nil {
		return plan.Blockers, cluster.Remedy{}
	}
	topic, _ := m.cfg.Topic(p.Topic)
	if topic.MaxPause == 0 || plan.Pause <= topic.MaxPause {
		return plan.Blockers, cluster.Remedy{}
	}
	text := fmt.Sprintf("the expected downtime of %s exceeds the topic's limit of %s",
		plan.Pause.Round(time.Millisecond), topic.MaxPause)
	if plan.Reason != "" {
		text += ", and a warm move is not possible: " + plan.Reason
	}
	// The margin keeps the advice valid when the estimate varies.
	enough := (plan.Pause*3/2 + time.Second).Truncate(time.Second)
	text += fmt.Sprintf(" (to allow it: naradctl-plane topic update %s --max-pause %s)", topic.Name, enough)
	remedy := cluster.Remedy{Action: cluster.RaiseMaxPause, Argument: enough.String()}
	return append(slices.Clone(plan.Blockers), text), remedy
}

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
	st, err := requireReplicating(s.m.cfg.Store, p)
	if err != nil {
		return nil, err
	}
	var offer *store.Offer
	if down, ok := st.(extension.DownSource); ok && req.GetByOperator() && down.IsDown(p) {
		offer, err = down.ForecastDown(ctx, p)
	} else {
		offer, err = st.Offer(ctx, p, 0)
	}
	res := &nodev1.CheckSourceResponse{Offer: offerToProto(offer)}
	if located, ok := st.(store.Located); ok {
		res.Directory = located.Where(store.Copy{Partition: p, Place: store.Active})
	}
	return res, err
}

func (s dryRunService) CheckDestination(
	ctx context.Context, req *nodev1.CheckDestinationRequest,
) (*nodev1.CheckDestinationResponse, error) {
	p := cluster.PartitionID{Topic: cluster.TopicID(req.GetTopicId()), Index: req.GetIndex()}
	st, err := requireReplicating(s.m.cfg.Store, p)
	if err != nil {
		return nil, err
	}
	if placing, ok := st.(store.Placing); ok && req.GetOffer() == nil {
		return &nodev1.CheckDestinationResponse{}, placing.CheckDirectory(p, req.GetDirectory())
	}
	offer := offerFromProto(req.GetOffer())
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
	forecast := planToProto(plan)
	forecast.DestinationDirectory = where
	return &nodev1.CheckDestinationResponse{Forecast: forecast}, nil
}

func planToProto(p store.Plan) *planev1.MoveForecast {
	return &planev1.MoveForecast{
		Warm: p.Warm, FallbackReason: p.Reason, Pause: durationpb.New(p.Pause), Blockers: p.Blockers, Notes: p.Notes,
	}
}

func planFromProto(p *planev1.MoveForecast) store.Plan {
	return store.Plan{
		Warm: p.GetWarm(), Reason: p.GetFallbackReason(), Pause: p.GetPause().AsDuration(), Blockers: p.GetBlockers(),
		Notes: p.GetNotes(),
	}
}

func offerToProto(o *store.Offer) *nodev1.MoveOffer {
	if o == nil {
		return nil
	}
	return &nodev1.MoveOffer{
		Plan: planToProto(o.Plan), Fallback: planToProto(o.Fallback), Bytes: uint64(o.Bytes), Spec: o.Spec,
		ReplacedAfterMoveId: uint64(o.Replaced),
	}
}

func offerFromProto(o *nodev1.MoveOffer) store.Offer {
	return store.Offer{
		Plan: planFromProto(o.GetPlan()), Fallback: planFromProto(o.GetFallback()),
		Bytes: cluster.Bytes(o.GetBytes()), Spec: o.GetSpec(), Replaced: cluster.MoveID(o.GetReplacedAfterMoveId()),
	}
}
