package router

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"time"

	"connectrpc.com/connect/v2"
	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/naradctl/naradctl-plane/client"
	"github.com/naradctl/naradctl-plane/internal/cluster"
	nodev1 "github.com/naradctl/naradctl-plane/proto/naradnode/v1"
	planev1 "github.com/naradctl/naradctl-plane/proto/naradplane/v1"
)

const pollTimeout = 5 * time.Second

// poll is one call to an agent. Calls run concurrently, so a hung agent delays no other partition.
type poll struct {
	services []*service
	asked    []placement
	started  time.Time
	done     bool
	// endpoints belongs to the call's goroutine until the poll is sent to Router.answers.
	endpoints []*nodev1.ServiceEndpoint
}

// startPolls calls the agents that are due, and returns when to look again.
func (r *Router) startPolls(ctx context.Context) time.Duration {
	now, next := time.Now(), idleInterval
	owned := map[string][]*service{}
	for _, s := range r.services {
		owned[s.owner.Address] = append(owned[s.owner.Address], s)
	}
	for address, services := range owned {
		interval := idleInterval
		for _, s := range services {
			interval = min(interval, s.pollInterval(now))
		}
		next = min(next, interval)
		if last := r.polls[address]; last != nil && (!last.done || now.Sub(last.started) < interval) {
			continue
		}
		p := &poll{services: services, started: now}
		req := &nodev1.PollEndpointsRequest{RouterId: r.id, DrainTimeout: durationpb.New(r.DrainTimeout)}
		for _, s := range services {
			p.asked = append(p.asked, s.placement)
			req.Partitions = append(req.Partitions, s.request())
		}
		r.polls[address] = p
		r.calls.Go(func() {
			p.endpoints = ask(ctx, r.Client, address, req)
			select {
			case r.answers <- p:
			case <-ctx.Done():
			}
		})
	}
	return next
}

// ask polls one agent, and returns an endpoint for each requested partition. If the call fails, each endpoint has the
// error as its Problem.
func ask(
	ctx context.Context, c *client.Client, address string, req *nodev1.PollEndpointsRequest,
) []*nodev1.ServiceEndpoint {
	ctx, cancel := context.WithTimeout(ctx, pollTimeout)
	defer cancel()
	res, err := c.Router(address).PollEndpoints(ctx, req)
	switch {
	case err == nil && len(res.GetEndpoints()) == len(req.GetPartitions()):
		return res.GetEndpoints()
	case err == nil:
		err = errors.New("incomplete response")
	case connect.CodeOf(err) == connect.CodeUnimplemented || connect.CodeOf(err) == connect.CodeNotFound:
		err = errors.New("it is too old to report endpoints: upgrade it")
	}
	out := make([]*nodev1.ServiceEndpoint, len(req.GetPartitions()))
	for i := range out {
		out[i] = &nodev1.ServiceEndpoint{Problem: fmt.Sprintf("agent %s: %v", address, err)}
	}
	return out
}

// apply passes the polled endpoints to their services, and reports whether any service has changed. It ignores answers
// that predate a partition's current assignment.
func (p *poll) apply(now time.Time) (changed bool) {
	p.done = true
	for i, s := range p.services {
		if before := *s; s.placement == p.asked[i] {
			s.observe(p.endpoints[i], now)
			changed = changed || *s != before
		}
	}
	return changed
}

// ServedAddresses returns a HOST:PORT for each port on which a partition's owner serves other hosts now.
func ServedAddresses(ctx context.Context, c *client.Client, p *planev1.Partition) ([]string, error) {
	table := NewTable()
	for e, err := range c.WatchRoutes(ctx, client.WatchOptions{Topics: []string{p.GetTopic()}}) {
		if err != nil {
			return nil, err
		}
		table.Apply(e)
		break
	}
	placed, ok := table.placements()[cluster.PartitionID{Topic: cluster.TopicID(p.GetTopicId()), Index: p.GetIndex()}]
	if !ok {
		return nil, errors.New("it has no owner")
	}
	routed := []*nodev1.RoutedPartition{{TopicId: p.GetTopicId(), Index: p.GetIndex()}}
	e := ask(ctx, c, placed.owner.Address, &nodev1.PollEndpointsRequest{Partitions: routed})[0]
	if len(e.GetAddresses()) == 0 {
		return nil, errors.New(cmp.Or(e.GetProblem(), "its owner's agent is too old to report endpoints: upgrade it"))
	}
	return e.GetAddresses(), nil
}
