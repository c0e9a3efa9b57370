package stores

import (
	"context"
	"errors"
	"net"
	"time"

	"github.com/naradctl/naradctl-plane/internal/cluster"
	"github.com/naradctl/naradctl-plane/internal/rpc/dial"
	nodev1 "github.com/naradctl/naradctl-plane/proto/naradnode/v1"
)

// serviceDialTimeout allows for one retransmission of the first packet.
const serviceDialTimeout = 2 * time.Second

func (service) DialService(ctx context.Context, req *nodev1.DialServiceRequest) (*nodev1.DialServiceResponse, error) {
	if host, _, err := net.SplitHostPort(req.GetAddress()); err != nil || host == "" {
		return nil, cluster.Invalid("address", "must be HOST:PORT")
	}
	conn, err := dial.TCP(serviceDialTimeout)(ctx, "tcp", req.GetAddress())
	if err == nil {
		_ = conn.Close() // nothing was sent
		return &nodev1.DialServiceResponse{}, nil
	}
	if op, ok := errors.AsType[*net.OpError](err); ok {
		// Drop the address from the error, because the caller already knows it.
		err = op.Err
	}
	return &nodev1.DialServiceResponse{Failure: valid(err.Error())}, ctx.Err()
}

func (h service) CountClients(
	_ context.Context, req *nodev1.CountClientsRequest,
) (*nodev1.CountClientsResponse, error) {
	store, err := h.s.hosted(req.GetStore())
	if err != nil {
		return nil, err
	}
	p := cluster.PartitionID{Topic: cluster.TopicID(req.GetTopicId()), Index: req.GetIndex()}
	local, remote, err := store.CountClients(p)
	return &nodev1.CountClientsResponse{Local: uint32(local), Remote: uint32(remote)}, err
}
