package transfer

import (
	"cmp"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"time"

	"connectrpc.com/connect/v2"
	"github.com/zeebo/xxh3"

	"github.com/naradctl/naradctl-plane/internal/cluster"
	nodev1 "github.com/naradctl/naradctl-plane/proto/naradnode/v1"
	"github.com/naradctl/naradctl-plane/transfer/store"
)

// After a restore, the controllers often cannot tell whether the owner's log descends from an old copy, and request a
// salvage. The old copy's node then compares the records themselves, to avoid duplicating records that the owner has.
// The claims cannot prove as much: a forced promotion or an earlier restore may lie between the two copies. The
// destination of a move compares staged records in the same way before it gives them up.

const (
	// matchBatch and matchBatchBytes limit one MatchRecords call, in records and in the bytes that the owner reads.
	matchBatch      = 8192
	matchBatchBytes = 8 << 20
)

var (
	errOwnerNotServing = errors.New("no owner serves the partition")
	errDiffers         = errors.New("the copies differ")
	errCannotMatch     = errors.New("the owner runs a release that cannot compare records")
)

// matcher compares the records of a copy, in the order of their offsets, with those of the owner.
//
// Invariant I9: the owner skips the records below the start of its log. Only this node's own clock may show that a
// skipped record has expired, so the first record that has not expired must be found on the owner.
type matcher struct {
	n     *Node
	owner *cluster.Node
	p     cluster.PartitionID
	// unexpired reports whether retention still covers a record. The field is nil if the start of the owner's log is
	// trusted, or once an unexpired record has been found.
	unexpired func(store.Record) bool
	// end is the offset after the last identical record.
	end cluster.Offset

	offsets, digests []uint64
	bytes            int
}

// add queues a record for comparison. Both add and flush return errDiffers once the owner is known to lack a record.
func (m *matcher) add(ctx context.Context, rec store.Record) error {
	m.offsets, m.digests = append(m.offsets, uint64(rec.Offset)), append(m.digests, recordDigest(rec))
	if m.unexpired != nil && m.unexpired(rec) {
		m.unexpired = nil
		if err := m.flush(ctx); err != nil || m.end > rec.Offset {
			return err
		}
		return errDiffers
	}
	if m.bytes += len(rec.Key) + len(rec.Value); len(m.offsets) >= matchBatch || m.bytes >= matchBatchBytes {
		return m.flush(ctx)
	}
	return ctx.Err()
}

func (m *matcher) flush(ctx context.Context) error {
	if len(m.offsets) == 0 {
		return nil
	}
	res, err := m.n.askToMatch(ctx, m.owner, &nodev1.MatchRecordsRequest{
		TopicId: uint64(m.p.Topic), Index: m.p.Index, NodeId: string(m.owner.ID),
		Offsets: m.offsets, Digests: m.digests,
	})
	m.offsets, m.digests, m.bytes = nil, nil, 0
	if m.end = max(m.end, cluster.Offset(res.GetEndOffset())); res.GetDiffers() {
		return errDiffers
	}
	return err
}

// retains returns a function that reports whether a log's retention covers a record of a given time, for longer than
// margin. It is nil if the node has no way to look up topics, or the store is not the built-in log.
func (n *Node) retains(
	topics func(cluster.TopicID) (cluster.Topic, bool), p cluster.PartitionID, margin time.Duration,
) (func(store.Record) bool, error) {
	st, err := n.storeOf(p)
	if st.LogKeeper == nil || topics == nil {
		return nil, err
	}
	topic, known := topics(p.Topic)
	if !known {
		return nil, errors.New("the topic's retention is not known yet")
	}
	return func(r store.Record) bool {
		return topic.Retention == 0 || !st.LogKeeper.Expired(r.Time, topic.Retention-margin)
	}, nil
}

// matchOwner returns the offset below which the owner's log has all unexpired records of a marker's quarantined copy,
// at the same offsets. Expired records count only if a later one is identical: an offset names another record only
// after the histories have diverged.
//
// Invariant I9: the owner confirms the skipped records again before the copy is deleted; see reliance.
func (r *Reclaimer) matchOwner(ctx context.Context, m Marker, v MoveView) (end cluster.Offset, _ error) {
	switch a := v.Assignment; {
	case !r.holdsLog(m), a.Fresh > uint64(m.Identity) && !a.Unconfirmed:
		return 0, nil // a service has no records, and a recreated log began empty
	case a.Unconfirmed || !a.Opened || v.Owner == nil || v.Owner.Status == cluster.NodeDead:
		return 0, errOwnerNotServing
	}
	unexpired, err := r.retains(r.Topic, m.Partition, 0)
	if err != nil {
		return 0, err
	}
	match := matcher{n: &r.Node, owner: v.Owner, p: m.Partition, unexpired: unexpired}
	err = r.Store.ReadQuarantined(m.Partition, m.Identity, 0, func(rec store.Record) error {
		return match.add(ctx, rec)
	})
	if err == nil || cluster.ReasonOf(err) == cluster.ReasonCorrupt { // all readable records have been delivered
		err = match.flush(ctx)
	}
	if err != nil && !errors.Is(err, errDiffers) && !errors.Is(err, errCannotMatch) {
		return 0, fmt.Errorf("compare the copy in quarantine: %w", err)
	}
	return match.end, nil
}

// expiredEarly returns the first unexpired record below end of a marker's copy, if the owner's log starts after it. An
// owner's confirmation covers only the records from the start of its log on.
func (r *Reclaimer) expiredEarly(
	ctx context.Context, m Marker, owner *cluster.Node, end cluster.Offset,
) ([]cluster.OffsetRange, error) {
	st := r.abilitiesOf(m.Partition).LogKeeper
	unexpired, err := r.retains(r.Topic, m.Partition, 0)
	if st == nil || unexpired == nil {
		return nil, err
	}
	var missing []cluster.OffsetRange
	err = st.ScanCopy(ctx, m.Partition, m.Identity, cluster.OffsetRange{To: end}, func(rec store.Record) error {
		// An extension of the retention does not bring back what the owner had already expired.
		if !unexpired(rec) || m.Retention > 0 && st.Expired(rec.Time, m.Retention) {
			return nil
		}
		res, err := r.askToMatch(ctx, owner, &nodev1.MatchRecordsRequest{
			TopicId: uint64(m.Partition.Topic), Index: m.Partition.Index, NodeId: string(owner.ID),
			Offsets: []uint64{uint64(rec.Offset)}, Digests: []uint64{recordDigest(rec)},
		})
		if err == nil && !res.GetDiffers() && res.GetEndOffset() == 0 {
			missing = []cluster.OffsetRange{{From: rec.Offset, To: rec.Offset + 1}}
		}
		return cmp.Or(err, errFound)
	})
	if errors.Is(err, errFound) || errors.Is(err, errCannotMatch) {
		err = nil
	}
	return missing, err
}

// askToMatch sends one MatchRecords request to the owner, which may be this node. It returns errCannotMatch if the
// owner's release lacks that RPC.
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
		return nil, errCannotMatch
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

// matchRecords answers a MatchRecords request: it compares the digests with the records of the log that this node owns,
// up to the first difference.
func (n *Node) matchRecords(req *nodev1.MatchRecordsRequest) (*nodev1.MatchRecordsResponse, error) {
	offsets, digests := req.GetOffsets(), req.GetDigests()
	if len(offsets) != len(digests) || len(offsets) > matchBatch {
		return nil, cluster.Invalid("digests", "must be one for each of at most %d offsets", matchBatch)
	}
	p := cluster.PartitionID{Topic: cluster.TopicID(req.GetTopicId()), Index: req.GetIndex()}
	if err := n.checkServes(cluster.NodeID(req.GetNodeId()), p); err != nil {
		return nil, cluster.Errorf(cluster.ReasonBlocked, "%v", err)
	}
	st, err := n.storeOf(p)
	res := &nodev1.MatchRecordsResponse{Differs: true}
	if st.LogAuditor == nil {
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
			if own, start, err = st.LogAuditor.ReadOwned(p, at, len(offsets)-i); err != nil {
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

// recordDigest hashes a record's time, key and value, as MatchRecordsRequest specifies.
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
