// Package gatekeeper asks the cluster whether this host may start a database. The query runs in the ExecCondition of
// the database's unit, where no agent may be running. The package changes nothing, and internal/gate decides when a
// query is needed.
package gatekeeper

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"slices"
	"sync"
	"time"

	"connectrpc.com/connect/v2"
	"connectrpc.com/connect/v2/connecthttp"

	"github.com/naradctl/naradctl-plane/internal/backoff"
	"github.com/naradctl/naradctl-plane/internal/cluster"
	"github.com/naradctl/naradctl-plane/internal/config"
	"github.com/naradctl/naradctl-plane/internal/gate"
	"github.com/naradctl/naradctl-plane/internal/rpc/dial"
	"github.com/naradctl/naradctl-plane/internal/rpc/mtls"
	"github.com/naradctl/naradctl-plane/internal/rpc/wire"
	planev1 "github.com/naradctl/naradctl-plane/proto/naradplane/v1"
	"github.com/naradctl/naradctl-plane/proto/naradplane/v1/planev1connect"
)

const (
	// Patience is how long to wait for a controller. With the program's own start, a unit waits for at most 5 s.
	Patience = 4500 * time.Millisecond
	// A unit starts before the network is configured, so a failed call is repeated soon.
	retryPause  = 100 * time.Millisecond
	dialTimeout = time.Second
	maxCalls    = 256
)

var errNoAnswer = errors.New("no controller confirms that this host owns its data, and the cluster does not allow " +
	"starts without the controllers")

// Ask returns nil if the node may start its service: a controller confirms by a linearizable read that the node is the
// owner, or q.OfflineStart is set and no controller or agent objects before ctx ends.
func Ask(ctx context.Context, q gate.Question) error {
	creds, err := mtls.Load(config.TLS{Cert: q.Cert, Key: q.Key, CA: q.CA, Optional: q.TLSOptional})
	if err != nil {
		// Like an agent with an expired certificate, this host can reach no peer.
		if q.OfflineStart {
			return nil
		}
		return fmt.Errorf("%w: %w", errNoAnswer, err)
	}
	transport := dial.HTTP1(creds.Client(), dialTimeout, 1)
	defer transport.CloseIdleConnections()
	ctx, decide := context.WithCancelCause(ctx)
	defer decide(nil)
	in := inquiry{
		Question: q, client: &http.Client{Transport: transport}, scheme: creds.Scheme(), decide: decide,
		calls: make(chan struct{}, maxCalls),
	}
	var askers sync.WaitGroup
	for _, address := range q.Controllers {
		askers.Go(func() { in.repeat(ctx, address, in.readOwner) })
	}
	for _, address := range slices.Concat(q.Controllers, q.Agents) {
		askers.Go(func() { in.repeat(ctx, address, in.askWitness) })
	}
	<-ctx.Done()
	askers.Wait()
	if v, decided := errors.AsType[verdict](context.Cause(ctx)); decided {
		return v.refusal
	}
	if !q.OfflineStart {
		return errNoAnswer
	}
	return nil
}

// verdict ends an inquiry, as the cause of its context. refusal is nil if the service may start.
type verdict struct{ refusal error }

func (verdict) Error() string { return "the owner is known" }

type inquiry struct {
	gate.Question
	client *http.Client
	scheme string
	decide context.CancelCauseFunc
	// calls is a semaphore.
	calls chan struct{}
}

// repeat calls a peer until it has answered or ctx ends.
func (in inquiry) repeat(ctx context.Context, address string, call func(context.Context, *connect.Client) bool) {
	peer := connect.NewClient(connecthttp.NewTransport(in.client, in.scheme+"://"+address,
		connecthttp.WithCompressors(), connecthttp.WithReadMaxBytes(wire.MaxMessageBytes)))
	for {
		in.calls <- struct{}{}
		answered := call(ctx, peer)
		<-in.calls
		if answered || !backoff.Sleep(ctx, retryPause) {
			return
		}
	}
}

// readOwner decides the inquiry by a linearizable read of the partition's owner. It returns false, for a retry, if the
// call fails or the answer is not authoritative, as from another cluster or from restored or rolled-back controllers.
func (in inquiry) readOwner(ctx context.Context, controller *connect.Client) (answered bool) {
	res, err := planev1connect.NewNodeServiceClient(controller).GetAssignment(ctx,
		&planev1.GetAssignmentRequest{TopicId: uint64(in.Partition.Topic), Index: in.Partition.Index})
	a := res.GetAssignment()
	switch {
	case err != nil, cluster.ClusterID(res.GetClusterId()) != in.Cluster, res.GetUnknownTopic(), a.GetUnconfirmed():
		return false
	case a == nil:
		in.decide(verdict{errors.New("its topic was deleted")})
	case cluster.Epoch(a.GetEpoch()) < in.Epoch:
		return false // the controllers' disks were rolled back
	case cluster.NodeID(a.GetOwner()) != in.Node:
		in.decide(replacedBy(a.GetOwner()))
	case a.GetFresh() != 0 && !a.GetOpened():
		in.decide(verdict{errors.New("its data is being replaced")})
	default:
		in.decide(verdict{})
	}
	return true
}

// askWitness refuses the start if a controller or agent knows a newer owner. It reports whether the peer knew any
// owner.
func (in inquiry) askWitness(ctx context.Context, peer *connect.Client) (answered bool) {
	res, err := planev1connect.NewOwnershipServiceClient(peer).GetKnownOwners(ctx, &planev1.GetKnownOwnersRequest{
		OriginClusterId: string(in.Origin), Partitions: []*planev1.Partition{wire.PartitionToProto(in.Partition)},
	})
	for _, known := range res.GetOwners() {
		if cluster.NodeID(known.GetNodeId()) != in.Node && cluster.Epoch(known.GetEpoch()) > in.Epoch {
			in.decide(replacedBy(known.GetNodeId()))
		}
	}
	return err == nil && len(res.GetOwners()) > 0
}

func replacedBy(node string) verdict {
	return verdict{fmt.Errorf("node %s has become the owner of its data", node)}
}
