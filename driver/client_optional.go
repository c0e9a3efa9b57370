package driver

import (
	"context"
	"errors"
	"fmt"
	"net"
	"slices"

	storev1 "github.com/naradctl/naradctl-plane/proto/naradstore/v1"
)

var (
	_ Prober     = (*Client)(nil)
	_ Replicator = (*Client)(nil)
)

// require returns errors.ErrUnsupported unless the latest Describe listed the feature. A driver therefore never
// receives a call that was added after it was written.
func (c *Client) require(ctx context.Context, feature string) error {
	if c.features.Load() == nil {
		if _, err := c.Describe(ctx); err != nil {
			return err
		}
	}
	if !slices.Contains(*c.features.Load(), feature) {
		return fmt.Errorf("the driver does not list the feature %q: %w", feature, errors.ErrUnsupported)
	}
	return nil
}

// Probe implements Prober.
func (c *Client) Probe(ctx context.Context, p Partition) error {
	if err := c.require(ctx, featureProbe); err != nil {
		return err
	}
	_, err := c.optional.Probe(ctx, &storev1.ProbeRequest{Partition: p.Name, Directory: p.Directory})
	return callError("probe", err)
}

// Offer implements Preflighter.
func (c *Client) Offer(ctx context.Context, p Partition) (Offer, error) {
	if err := c.require(ctx, featurePreflight); err != nil {
		return Offer{}, err
	}
	r, err := c.optional.Offer(ctx, &storev1.OfferRequest{Partition: p.Name, Directory: p.Directory})
	offer := offerFromProto(r.GetOffer())
	offer.Warm = offer.Warm && c.require(ctx, featureReplication) == nil
	return offer, callError("offer", err)
}

// Preflight implements Preflighter.
func (c *Client) Preflight(ctx context.Context, p Partition, offer Offer) (Plan, error) {
	if err := c.require(ctx, featurePreflight); err != nil {
		return Plan{}, err
	}
	req := &storev1.PreflightRequest{Partition: p.Name, Directory: p.Directory, Offer: offerToProto(offer)}
	r, err := c.optional.Preflight(ctx, req)
	plan := planFromProto(r.GetPlan())
	plan.Warm = plan.Warm && c.require(ctx, featureReplication) == nil
	return plan, callError("preflight", err)
}

// StartReplication implements Replicator.
func (c *Client) StartReplication(ctx context.Context, p Partition) ([]byte, error) {
	req := &storev1.StartReplicationRequest{Partition: p.Name, Directory: p.Directory, Sequence: c.sequence.Add(1)}
	r, err := c.optional.StartReplication(ctx, req)
	return r.GetSpec(), callError("start replication", err)
}

// StopReplication implements Replicator.
func (c *Client) StopReplication(ctx context.Context, p Partition) error {
	req := &storev1.StopReplicationRequest{Partition: p.Name, Directory: p.Directory, Sequence: c.sequence.Add(1)}
	_, err := c.optional.StopReplication(ctx, req)
	return callError("stop replication", err)
}

// DialSource implements Replicator.
func (c *Client) DialSource(ctx context.Context, p Partition) (net.Conn, error) {
	r, err := c.optional.DialSource(ctx, &storev1.DialSourceRequest{Partition: p.Name, Directory: p.Directory})
	if err != nil {
		return nil, callError("dial source", err)
	}
	conn, err := dialEndpoint(ctx, r.GetEndpoint())
	return conn, callError("dial source", err)
}

// Position implements Replicator.
func (c *Client) Position(ctx context.Context, p Partition) (uint64, error) {
	r, err := c.optional.Position(ctx, &storev1.PositionRequest{Partition: p.Name, Directory: p.Directory})
	return r.GetPosition(), callError("position", err)
}

// PrepareCutover implements Replicator.
func (c *Client) PrepareCutover(ctx context.Context, p Partition) error {
	_, err := c.optional.PrepareCutover(ctx, &storev1.PrepareCutoverRequest{Partition: p.Name, Directory: p.Directory})
	return callError("prepare cutover", err)
}

// Cutover implements Replicator.
func (c *Client) Cutover(ctx context.Context, p Partition) (Final, error) {
	req := &storev1.CutoverRequest{Partition: p.Name, Directory: p.Directory, Sequence: c.sequence.Add(1)}
	r, err := c.optional.Cutover(ctx, req)
	if err == nil && r.GetFinal() == nil {
		// Any standby would satisfy a zero position.
		err = errors.New(`the response has no "final"`)
	}
	return finalFromProto(r.GetFinal()), callError("cutover", err)
}

// Standby implements Replicator.
func (c *Client) Standby(ctx context.Context, p Partition, from Upstream) (StandbyStatus, error) {
	upstream, err := c.upstreams.expose(p, from.Dial)
	if err != nil {
		return StandbyStatus{}, callError("standby", err)
	}
	var r *storev1.StandbyResponse
	err = c.recovering(ctx, p, func(sequence uint64) (err error) {
		r, err = c.optional.Standby(ctx, &storev1.StandbyRequest{
			Partition: p.Name, Directory: p.Directory, Sequence: sequence, Spec: from.Spec, Upstream: upstream,
		})
		return err
	})
	return StandbyStatus{Ready: r.GetReady(), Position: r.GetPosition(), Lost: r.GetLost()}, callError("standby", err)
}

// Prove implements Replicator.
func (c *Client) Prove(ctx context.Context, p Partition, final Final) error {
	defer c.upstreams.close(p)
	_, err := c.optional.Prove(ctx, &storev1.ProveRequest{
		Partition: p.Name, Directory: p.Directory, Sequence: c.sequence.Add(1), Final: finalToProto(final),
	})
	return callError("prove", err)
}
