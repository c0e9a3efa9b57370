package dataplane

import (
	"bytes"
	"context"

	"github.com/naradctl/naradctl-plane/internal/cluster"
	rpcbudget "github.com/naradctl/naradctl-plane/internal/rpc/budget"
	nodev1 "github.com/naradctl/naradctl-plane/proto/naradnode/v1"
)

// reserveResponse charges the response of the call that ctx belongs to, before its records are read. It returns how
// many of the wanted bytes may be read. One record may always be read, whatever its size.
func reserveResponse(ctx context.Context, want cluster.Bytes) (cluster.Bytes, error) {
	allowed, err := rpcbudget.Of(ctx).ReserveResponse(ctx, int64(max(want, 1)), cluster.MaxRecordBytes)
	return cluster.Bytes(allowed), err
}

// releaseResponse ends the reservation of a call that has found no records and is about to wait.
func releaseResponse(ctx context.Context) { rpcbudget.Of(ctx).ReleaseResponse() }

// servedOwner serves OwnerService to other agents. The local agent's calls are charged to their clients instead.
type servedOwner struct{ ownerHandler }

// ConsumeOwned reserves as many records as the budget of responses allows.
func (h servedOwner) ConsumeOwned(
	ctx context.Context, req *nodev1.ConsumeOwnedRequest,
) (*nodev1.ConsumeOwnedResponse, error) {
	if req.GetMaxRecords() > 0 {
		allowed, err := reserveResponse(ctx, cluster.Bytes(min(req.GetMaxBytes(), MaxConsumeBytes)))
		if err != nil {
			return nil, err
		}
		req.MaxBytes = uint64(allowed)
	}
	return h.ownerHandler.ConsumeOwned(ctx, req)
}

// detachBelow is the size of a log's smallest read buffer.
const detachBelow = 64 << 10

// detach clones one partition's keys and values if they total less than detachBelow bytes. The records alias the log's
// read buffer, so a small response from many partitions would otherwise hold a buffer for each.
func detach(records []*nodev1.ConsumedRecord) {
	size := 0
	for _, r := range records {
		size += len(r.GetKey()) + len(r.GetValue())
	}
	if size >= detachBelow {
		return
	}
	for _, r := range records {
		r.Key, r.Value = bytes.Clone(r.GetKey()), bytes.Clone(r.GetValue())
	}
}
