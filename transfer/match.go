package transfer

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"

	"connectrpc.com/connect/v2"
	"github.com/zeebo/xxh3"

	"github.com/naradctl/naradctl-plane/internal/cluster"
	nodev1 "github.com/naradctl/naradctl-plane/proto/naradnode/v1"
	"github.com/naradctl/naradctl-plane/transfer/store"
)

// After a restore, the controllers often cannot tell whether the owner's log descends from an old copy, and request a
// salvage. The old copy's node then compares the records themselves, so that it does not duplicate those that the owner
// has. The claims cannot prove as much: a forced promotion or an earlier restore may lie between the two copies.

const (
	// matchBatch and matchBatchBytes limit one MatchRecords call, in records and in the bytes that the owner reads.
	matchBatch      = 8192
	matchBatchBytes = 8 << 20
)

var (
	errOwnerNotServing = errors.New("no owner serves the partition")
	errDiffers         = errors.New("the copies differ")
)

// matchOwner returns the offset below which the owner's log has all records of a marker's quarantined copy, at the same
// offsets. Records that have expired on the owner count only if a later one is identical: an offset names another
// record only after the histories have diverged.
//
// Invariant I9: the owner confirms the skipped records again before the copy is deleted; see reliance.
func (r *Reclaimer) matchOwner(ctx context.Context, m Marker, v MoveView) (end cluster.Offset, _ error) {
	switch a := v.Assignment; {
	case !r.holdsLog(m), a.Fresh > uint64(m.Identity) && !a.Unconfirmed:
		return 0, nil // a service has no records, and a recreated log began empty
	case a.Unconfirmed || !a.Opened || v.Owner == nil || v.Owner.Status == cluster.NodeDead:
		return 0, errOwnerNotServing
	}
	var offsets, digests []uint64
	var bytes int
	flush := func() error {
		if len(offsets) == 0 {
			return nil
		}
		res, err := r.askToMatch(ctx, v.Owner, &nodev1.MatchRecordsRequest{
			TopicId: uint64(m.Partition.Topic), Index: m.Partition.Index, NodeId: string(v.Owner.ID),
			Offsets: offsets, Digests: digests,
		})
		offsets, digests, bytes = nil, nil, 0
		if end = max(end, cluster.Offset(res.GetEndOffset())); res.GetDiffers() {
			return errDiffers
		}
		return err
	}
	err := r.Store.ReadQuarantined(m.Partition, m.Identity, 0, func(rec store.Record) error {
		offsets, digests = append(offsets, uint64(rec.Offset)), append(digests, recordDigest(rec))
		if bytes += len(rec.Key) + len(rec.Value); len(offsets) >= matchBatch || bytes >= matchBatchBytes {
			return flush()
		}
		return ctx.Err()
	})
	if err == nil || cluster.ReasonOf(err) == cluster.ReasonCorrupt { // all readable records have been delivered
		err = flush()
	}
	if err != nil && !errors.Is(err, errDiffers) {
		return 0, fmt.Errorf("compare the copy in quarantine: %w", err)
	}
	return end, nil
}

// askToMatch makes one call. For an owner that runs a release without it, the copies differ.
func (n *Node) askToMatch(
	ctx context.Context, owner *cluster.Node, req *nodev1.MatchRecordsRequest,
) (res *nodev1.MatchRecordsResponse, err error) {
	if owner.ID == n.ID {
		res, err = n.matchRecords(req)
	} else {
		res, err = ask(ctx, n, n.connect(owner.Address), confirmTimeout, peer.MatchRecords, req)
	}
	switch {
	case connect.CodeOf(err) == connect.CodeUnimplemented:
		return nil, errDiffers
	case err != nil:
		// Do not wrap the error: the caller would mistake its reason for one of its own copy.
		return nil, fmt.Errorf("owner %s: %v", owner.ID, err)
	}
	return res, nil
}

func (a auditService) MatchRecords(
	_ context.Context, req *nodev1.MatchRecordsRequest,
) (*nodev1.MatchRecordsResponse, error) {
	return a.s.cfg.matchRecords(req)
}

// matchRecords is the owner's side.
func (n *Node) matchRecords(req *nodev1.MatchRecordsRequest) (*nodev1.MatchRecordsResponse, error) {
	offsets, digests := req.GetOffsets(), req.GetDigests()
	if len(offsets) != len(digests) || len(offsets) > matchBatch {
		return nil, cluster.Invalid("digests", "must be one for each of at most %d offsets", matchBatch)
	}
	p := cluster.PartitionID{Topic: cluster.TopicID(req.GetTopicId()), Index: req.GetIndex()}
	if err := n.checkServes(cluster.NodeID(req.GetNodeId()), p); err != nil {
		return nil, cluster.Errorf(cluster.ReasonBlocked, "%v", err)
	}
	st, isLog, err := optional[store.LogAuditor](n.Store, p)
	res := &nodev1.MatchRecordsResponse{Differs: true}
	if !isLog {
		return res, err
	}
	var own []store.Record
	var start cluster.Offset
	for i, offset := range offsets {
		at := cluster.Offset(offset)
		for len(own) > 0 && own[0].Offset < at {
			own = own[1:]
		}
		if len(own) == 0 && at >= start {
			if own, start, err = st.ReadOwned(p, at, len(offsets)-i); err != nil {
				return nil, err
			}
		}
		switch {
		case at < start:
		case len(own) == 0 || own[0].Offset != at || recordDigest(own[0]) != digests[i]:
			return res, nil
		default:
			res.EndOffset = offset + 1
		}
	}
	res.Differs = false
	return res, nil
}

// recordDigest is defined by MatchRecordsRequest.
func recordDigest(r store.Record) uint64 {
	var header [16]byte
	binary.LittleEndian.PutUint64(header[:], uint64(r.Time))
	binary.LittleEndian.PutUint64(header[8:], uint64(len(r.Key)))
	var hash xxh3.Hasher
	for _, part := range [][]byte{header[:], r.Key, r.Value} {
		_, _ = hash.Write(part) // never fails
	}
	return hash.Sum64()
}
