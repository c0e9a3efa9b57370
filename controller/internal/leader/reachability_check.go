package leader

import (
	"context"
	"errors"
	"net"
	"slices"
	"sync"
	"time"

	"github.com/naradctl/naradctl-plane/controller/internal/report"
	"github.com/naradctl/naradctl-plane/fsm"
	"github.com/naradctl/naradctl-plane/internal/cluster"
	"github.com/naradctl/naradctl-plane/internal/listen"
	"github.com/naradctl/naradctl-plane/internal/rpc/dial"
	nodev1 "github.com/naradctl/naradctl-plane/proto/naradnode/v1"
	planev1 "github.com/naradctl/naradctl-plane/proto/naradplane/v1"
)

const (
	// maxDialers bounds the nodes that try to connect to one service.
	maxDialers = 3
	// dialCallTimeout exceeds the time that an agent gives its connection attempt.
	dialCallTimeout = 3 * time.Second
)

// check looks for evidence that clients reach a service: a connection from another host, or a real client. It returns
// previous if it learns nothing.
func (ar *reachChecker) check(ctx context.Context, a movedService, previous reachResult) reachResult {
	owner, _ := ar.node(a.move.Destination)
	p := a.move.Partition
	partition := &planev1.Partition{TopicId: uint64(p.Topic), Index: p.Index}
	service := ar.describeServices(ctx, a.topic.Store,
		[]*planev1.Assignment{{Partition: partition, Owner: string(owner.ID)}})[0]
	switch {
	case service.GetDirectory() == "": // its owner has not answered
		return previous
	case service.GetAddress() == "": // it has no port yet, or another finding says that it is down
		return reachResult{portless: true}
	}
	problem := &report.UnreachedService{Partition: a.name(), Node: owner.ID, Address: service.GetAddress()}
	// A loopback address suffices on the host where the service was adopted, because the local clients still run on
	// that host.
	home := owner.ID == a.topic.Adopted.Node
	localOnly := onLoopback(service.GetAddress()) && !onLoopback(owner.Address)
	if localOnly && home {
		return reachResult{reached: true}
	}
	if !localOnly {
		problem.From, problem.Failure = ar.dialFromElsewhere(ctx, a, service.GetAddress())
		if problem.From != "" && problem.Failure == "" {
			return reachResult{reached: true}
		}
	}
	ctx, cancel := context.WithTimeout(ctx, describeTimeout)
	defer cancel()
	clients, err := ar.cfg.Reachability(owner.Address).CountClients(ctx, &nodev1.CountClientsRequest{
		Store: a.topic.Store, TopicId: uint64(p.Topic), Index: p.Index,
	})
	switch {
	case clients.GetRemote() > 0, clients.GetLocal() > 0 && (localOnly || home):
		return reachResult{reached: true}
	case err != nil, !localOnly && problem.From == "":
		return previous
	}
	return reachResult{problem: problem}
}

func onLoopback(address string) bool {
	host, _, _ := net.SplitHostPort(address) // an invalid address is not on loopback
	return listen.IsLoopback(host)
}

// dialFromElsewhere asks other nodes to connect to a service, because a connection from the service's own host would
// bypass the firewall. from is a node that connected, or else a node that failed for the reason in failure. from is
// empty if no daemon tried.
func (ar *reachChecker) dialFromElsewhere(ctx context.Context, a movedService, address string) (from, failure string) {
	nodes := ar.dialers(a)
	results := make([]*nodev1.DialServiceResponse, len(nodes))
	callCtx, cancel := context.WithTimeout(ctx, dialCallTimeout)
	defer cancel()
	var calls sync.WaitGroup
	for i, n := range nodes {
		calls.Go(func() {
			req := &nodev1.DialServiceRequest{Address: address}
			res, err := ar.cfg.Reachability(n.Address).DialService(callCtx, req)
			if err != nil {
				return // an agent that is down or older has no opinion
			}
			if results[i] = res; res.GetFailure() == "" {
				cancel()
			}
		})
	}
	calls.Wait()
	for i, res := range results {
		if res != nil && (from == "" || res.GetFailure() == "") {
			from, failure = string(nodes[i].ID), res.GetFailure()
		}
	}
	if from == "" {
		return ar.dialFromHere(ctx, address)
	}
	return from, failure
}

// dialers returns live nodes other than a service's owner. The move's source is first: it is on the clients' network.
func (ar *reachChecker) dialers(a movedService) (out []cluster.Node) {
	for _, n := range fsm.Get(ar.machine, fsm.Reader.Nodes) {
		if n.ID == a.move.Destination || len(out) >= maxDialers && n.ID != a.move.Source {
			continue
		}
		if _, err := ar.host(n); err != nil {
			continue
		}
		if n.ID == a.move.Source {
			out = slices.Insert(out, 0, n)
		} else {
			out = append(out, n)
		}
	}
	return out[:min(len(out), maxDialers)]
}

// dialFromHere connects to a service from this controller, for a cluster without another node, as after the source's
// decommission. The results have the same meaning as those of dialFromElsewhere.
func (ar *reachChecker) dialFromHere(ctx context.Context, address string) (from, failure string) {
	from = "controller " + string(ar.cfg.Name)
	conn, err := dial.TCP(dialTimeout)(ctx, "tcp", address)
	if err != nil {
		if op, ok := errors.AsType[*net.OpError](err); ok {
			// Drop the address from the error, because the finding already names it.
			err = op.Err
		}
		return from, err.Error()
	}
	defer conn.Close()
	local, remote := conn.LocalAddr().(*net.TCPAddr).IP, conn.RemoteAddr().(*net.TCPAddr).IP
	if local.Equal(remote) && !remote.IsLoopback() {
		return "", "" // this controller is on the service's host
	}
	return from, ""
}
