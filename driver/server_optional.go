package driver

import (
	"context"
	"errors"
	"net"

	storev1 "github.com/naradctl/naradctl-plane/proto/naradstore/v1"
)

// features lists the optional interfaces that d implements.
func features(d Driver) (names []string) {
	if _, ok := d.(Prober); ok {
		names = append(names, featureProbe)
	}
	if _, ok := d.(Preflighter); ok {
		names = append(names, featurePreflight)
	}
	if _, ok := d.(Replicator); ok {
		names = append(names, featureReplication)
	}
	if _, ok := d.(Auditor); ok {
		names = append(names, featureAudit)
	}
	return names
}

// optional calls fn if the driver implements I. Requests with a sequence number are ordered like those of Driver.
func optional[I any](s *service, r request, fn func(I, Partition) error) error {
	d, ok := s.driver.(I)
	if !ok {
		return toConnectError(errors.ErrUnsupported)
	}
	if ordered, ok := r.(orderedRequest); ok {
		return s.inOrder(ordered, func(p Partition) error { return fn(d, p) })
	}
	p, err := partitionOf(r)
	if err != nil {
		return err
	}
	return toConnectError(fn(d, p))
}

// Probe implements storev1connect.OptionalServiceHandler.
func (s *service) Probe(ctx context.Context, r *storev1.ProbeRequest) (*storev1.ProbeResponse, error) {
	res := &storev1.ProbeResponse{}
	return res, optional(s, r, func(d Prober, p Partition) error {
		return d.Probe(ctx, p)
	})
}

// Offer implements storev1connect.OptionalServiceHandler.
func (s *service) Offer(ctx context.Context, r *storev1.OfferRequest) (*storev1.OfferResponse, error) {
	res := &storev1.OfferResponse{}
	return res, optional(s, r, func(d Preflighter, p Partition) error {
		offer, err := d.Offer(ctx, p)
		res.Offer = offerToProto(offer)
		return err
	})
}

// Preflight implements storev1connect.OptionalServiceHandler.
func (s *service) Preflight(ctx context.Context, r *storev1.PreflightRequest) (*storev1.PreflightResponse, error) {
	res := &storev1.PreflightResponse{}
	return res, optional(s, r, func(d Preflighter, p Partition) error {
		plan, err := d.Preflight(ctx, p, offerFromProto(r.GetOffer()))
		res.Plan = planToProto(plan)
		return err
	})
}

// StartReplication implements storev1connect.OptionalServiceHandler.
func (s *service) StartReplication(
	ctx context.Context, r *storev1.StartReplicationRequest,
) (*storev1.StartReplicationResponse, error) {
	res := &storev1.StartReplicationResponse{}
	return res, optional(s, r, func(d Replicator, p Partition) error {
		spec, err := d.StartReplication(ctx, p)
		res.Spec = spec
		return err
	})
}

// StopReplication implements storev1connect.OptionalServiceHandler.
func (s *service) StopReplication(
	ctx context.Context, r *storev1.StopReplicationRequest,
) (*storev1.StopReplicationResponse, error) {
	res := &storev1.StopReplicationResponse{}
	return res, optional(s, r, func(d Replicator, p Partition) error {
		s.sources.close(p)
		return d.StopReplication(ctx, p)
	})
}

// DialSource implements storev1connect.OptionalServiceHandler.
func (s *service) DialSource(_ context.Context, r *storev1.DialSourceRequest) (*storev1.DialSourceResponse, error) {
	res := &storev1.DialSourceResponse{}
	return res, optional(s, r, func(d Replicator, p Partition) error {
		endpoint, err := s.sources.expose(p, func(ctx context.Context) (net.Conn, error) {
			return d.DialSource(ctx, p)
		})
		res.Endpoint = endpoint
		return err
	})
}

// Position implements storev1connect.OptionalServiceHandler.
func (s *service) Position(ctx context.Context, r *storev1.PositionRequest) (*storev1.PositionResponse, error) {
	res := &storev1.PositionResponse{}
	return res, optional(s, r, func(d Replicator, p Partition) error {
		position, err := d.Position(ctx, p)
		res.Position = position
		return err
	})
}

// PrepareCutover implements storev1connect.OptionalServiceHandler.
func (s *service) PrepareCutover(
	ctx context.Context, r *storev1.PrepareCutoverRequest,
) (*storev1.PrepareCutoverResponse, error) {
	res := &storev1.PrepareCutoverResponse{}
	return res, optional(s, r, func(d Replicator, p Partition) error {
		return d.PrepareCutover(ctx, p)
	})
}

// Cutover implements storev1connect.OptionalServiceHandler.
func (s *service) Cutover(ctx context.Context, r *storev1.CutoverRequest) (*storev1.CutoverResponse, error) {
	res := &storev1.CutoverResponse{}
	return res, optional(s, r, func(d Replicator, p Partition) error {
		final, err := d.Cutover(ctx, p)
		res.Final = finalToProto(final)
		return err
	})
}

// Standby implements storev1connect.OptionalServiceHandler.
func (s *service) Standby(ctx context.Context, r *storev1.StandbyRequest) (*storev1.StandbyResponse, error) {
	res := &storev1.StandbyResponse{}
	return res, optional(s, r, func(d Replicator, p Partition) error {
		dial := func(ctx context.Context) (net.Conn, error) { return dialEndpoint(ctx, r.GetUpstream()) }
		status, err := d.Standby(ctx, p, Upstream{Spec: r.GetSpec(), Dial: dial})
		res.Ready, res.Position, res.Lost = status.Ready, status.Position, status.Lost
		return err
	})
}

// Prove implements storev1connect.OptionalServiceHandler.
func (s *service) Prove(ctx context.Context, r *storev1.ProveRequest) (*storev1.ProveResponse, error) {
	res := &storev1.ProveResponse{}
	return res, optional(s, r, func(d Replicator, p Partition) error {
		return d.Prove(ctx, p, finalFromProto(r.GetFinal()))
	})
}
