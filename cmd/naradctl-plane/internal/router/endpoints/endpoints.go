// Package endpoints is the agent's side of routing. It tells routers where partitions are served, and lets a freeze
// wait briefly until the routers have paused their clients.
//
// The package keeps no durable state and cannot prevent a freeze: no safety property depends on a router.
package endpoints

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"net"
	"net/netip"
	"slices"
	"strconv"
	"sync"
	"time"

	"github.com/naradctl/naradctl-plane/internal/cluster"
	nodev1 "github.com/naradctl/naradctl-plane/proto/naradnode/v1"
	"github.com/naradctl/naradctl-plane/transfer/store"
)

const (
	// MaxDrainTimeout is the longest that a freeze waits for routers.
	MaxDrainTimeout = 5 * time.Second
	// registrationTTL is how long after its last poll a router is waited for.
	registrationTTL = 10 * time.Second
	maxRouters      = 1024
	maxIDBytes      = 128
)

// Lookup returns the addresses on which a partition's service listens.
type Lookup func(cluster.PartitionID) (addresses []netip.AddrPort, frozen bool, err error)

// Service implements naradnode.v1.RouterService. It is safe for concurrent use.
type Service struct {
	host   string
	lookup Lookup

	mu      sync.Mutex
	routers map[string]registration
	polled  chan struct{} // closed and replaced by each registration
}

type registration struct {
	at      time.Time
	timeout time.Duration
	paused  map[cluster.PartitionID]store.FreezeToken
}

func (r registration) expired() bool { return time.Since(r.at) > registrationTTL }

// New returns the service of a node that advertises host.
func New(host string, lookup Lookup) *Service {
	return &Service{host: host, lookup: lookup, routers: map[string]registration{}, polled: make(chan struct{})}
}

// PollEndpoints implements the RouterService.
func (s *Service) PollEndpoints(
	ctx context.Context, req *nodev1.PollEndpointsRequest,
) (*nodev1.PollEndpointsResponse, error) {
	if len(req.GetRouterId()) > maxIDBytes {
		return nil, cluster.Invalid("router_id", "must not exceed %d bytes", maxIDBytes)
	}
	if len(req.GetPartitions()) > cluster.MaxPartitions {
		return nil, cluster.Invalid("partitions", "must not exceed %d entries", cluster.MaxPartitions)
	}
	res := &nodev1.PollEndpointsResponse{}
	paused := map[cluster.PartitionID]store.FreezeToken{}
	for _, routed := range req.GetPartitions() {
		if err := ctx.Err(); err != nil {
			return nil, err
		}
		p := cluster.PartitionID{Topic: cluster.TopicID(routed.GetTopicId()), Index: routed.GetIndex()}
		endpoint := s.endpoint(p)
		res.Endpoints = append(res.Endpoints, endpoint)
		if endpoint.GetFrozen() || endpoint.GetPort() != 0 {
			paused[p] = store.FreezeToken{
				MoveID: cluster.MoveID(routed.GetHeldMoveId()), Handoff: cluster.Handoff(routed.GetHeldHandoff()),
			}
		}
	}
	if id := req.GetRouterId(); id != "" {
		s.register(id, registration{time.Now(), min(req.GetDrainTimeout().AsDuration(), MaxDrainTimeout), paused})
	}
	return res, nil
}

func (s *Service) endpoint(p cluster.PartitionID) *nodev1.ServiceEndpoint {
	addresses, frozen, err := s.lookup(p)
	if frozen {
		return &nodev1.ServiceEndpoint{Frozen: true, Problem: "it is frozen for a move"}
	}
	host, port, unreachable := choose(s.host, addresses)
	if err = cmp.Or(err, unreachable); err != nil {
		return &nodev1.ServiceEndpoint{Problem: err.Error()}
	}
	return &nodev1.ServiceEndpoint{Host: host, Port: uint32(port), Addresses: chooseEach(s.host, addresses)}
}

// chooseEach returns a HOST:PORT for each port that other hosts can reach, in ascending order.
func chooseEach(node string, addresses []netip.AddrPort) (chosen []string) {
	byPort := map[uint16][]netip.AddrPort{}
	for _, a := range addresses {
		byPort[a.Port()] = append(byPort[a.Port()], a)
	}
	for _, port := range slices.Sorted(maps.Keys(byPort)) {
		if host, _, err := choose(node, byPort[port]); err == nil {
			chosen = append(chosen, net.JoinHostPort(host, strconv.Itoa(int(port))))
		}
	}
	return chosen
}

// choose returns the lowest port that other hosts can reach, on the node's own address if possible.
func choose(node string, addresses []netip.AddrPort) (string, uint16, error) {
	if len(addresses) == 0 {
		return "", 0, errors.New("its service listens on no TCP port: configure one, or use a built-in driver")
	}
	nodeIP, _ := netip.ParseAddr(node) // invalid for a host name
	singleHost := nodeIP.IsLoopback() || node == "localhost"
	// On the router's host, a loopback address would lead to a different service.
	reachable := slices.DeleteFunc(slices.Clone(addresses), func(a netip.AddrPort) bool {
		return a.Addr().IsLoopback() && !singleHost
	})
	if len(reachable) == 0 {
		return "", 0, fmt.Errorf("its service listens only on %s: bind it to %s", addresses[0], node)
	}
	best := slices.MinFunc(reachable, func(a, b netip.AddrPort) int {
		return cmp.Or(cmp.Compare(a.Port(), b.Port()), a.Compare(b))
	})
	if best.Addr().IsUnspecified() || slices.Contains(reachable, netip.AddrPortFrom(nodeIP, best.Port())) {
		return node, best.Port(), nil
	}
	return best.Addr().String(), best.Port(), nil
}

func (s *Service) register(id string, r registration) {
	s.mu.Lock()
	defer s.mu.Unlock()
	maps.DeleteFunc(s.routers, func(other string, r registration) bool { return other == id || r.expired() })
	if len(s.routers) < maxRouters {
		s.routers[id] = r
	}
	close(s.polled)
	s.polled = make(chan struct{})
}

// AwaitRouters returns once each router of the partition holds its clients for this freeze or has used up its drain
// timeout. It returns the routers that have not confirmed.
func (s *Service) AwaitRouters(ctx context.Context, p cluster.PartitionID, token store.FreezeToken) []string {
	start := time.Now()
	for {
		pending, timeout, polled := s.pending(p, token)
		remaining := timeout - time.Since(start)
		if remaining <= 0 || ctx.Err() != nil {
			return pending
		}
		select {
		case <-polled:
		case <-time.After(remaining):
		case <-ctx.Done():
		}
	}
}

func (s *Service) pending(
	p cluster.PartitionID, token store.FreezeToken,
) (ids []string, timeout time.Duration, polled <-chan struct{}) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for id, r := range s.routers {
		if paused, routes := r.paused[p]; routes && paused != token && !r.expired() {
			ids = append(ids, id)
			timeout = max(timeout, r.timeout)
		}
	}
	return ids, timeout, s.polled
}
