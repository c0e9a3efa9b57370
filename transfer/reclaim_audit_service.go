package transfer

import (
	"context"
	"errors"
	"fmt"
	"math"
	"strings"

	"go.uber.org/zap"
	"google.golang.org/protobuf/proto"

	"github.com/naradctl/naradctl-plane/internal/cluster"
	nodev1 "github.com/naradctl/naradctl-plane/proto/naradnode/v1"
	"github.com/naradctl/naradctl-plane/transfer/store"
)

// arrivalPrefix keys a destination's GetArrivalResponse. The entry remains until the move's outcome is gone, because
// the copy that it describes may have moved on by the time the source asks.
const arrivalPrefix = "arrival/"

// auditService implements the AuditService.
type auditService struct{ s *Source }

func (a auditService) logAuditor(p cluster.PartitionID) (store.LogAuditor, error) {
	st, err := a.s.cfg.storeOf(p)
	if err == nil && st.LogAuditor == nil {
		err = cluster.Invalid("move", "partition %s is not a log", p)
	}
	return st.LogAuditor, err
}

func (a auditService) AuditLog(ctx context.Context, req *nodev1.AuditLogRequest) (*nodev1.AuditLogResponse, error) {
	p, move, err := refOf(req.GetMove())
	if err != nil {
		return nil, err
	}
	st, err := a.logAuditor(p)
	if err != nil {
		return nil, err
	}
	var segments []store.SegmentDigest
	for _, s := range req.GetSegments() {
		if s.GetSize() > math.MaxInt64 {
			return nil, cluster.Invalid("size", "%d is not the size of a file", s.GetSize())
		}
		segments = append(segments, store.SegmentDigest{
			Records: rangeFromProto(s.GetRecords()), Size: cluster.Bytes(s.GetSize()), Digest: s.GetDigest(),
		})
	}
	found, err := st.AuditSegments(ctx, p, move, segments, a.s.KeptCopy(req.GetSourceAddress(), p, move))
	if err != nil {
		return nil, err
	}
	if len(found.Repaired) > 0 {
		a.s.cfg.logOf(p, move).Warn("damage repaired from the source's copy", zap.Strings("files", found.Repaired))
	}
	res := &nodev1.AuditLogResponse{Repaired: found.Repaired, LogStart: uint64(found.LogStart), Opened: found.Opened}
	for _, r := range found.Covered {
		res.Covered = append(res.Covered, rangeToProto(r))
	}
	for _, m := range found.Mismatches {
		res.Mismatches = append(res.Mismatches, &nodev1.AuditMismatch{File: m.File, Detail: m.Detail})
	}
	return res, nil
}

// KeptCopy returns a function that fetches records from a move's copy of a log on the node at address. That copy is
// either the source's old copy or the destination's staged copy.
func (s *Source) KeptCopy(address string, p cluster.PartitionID, move cluster.MoveID) store.FetchRecords {
	return func(ctx context.Context, from, to cluster.Offset) ([]store.Record, error) {
		node := &s.cfg.Node
		req := &nodev1.ReadSourceCopyRequest{
			Move: moveRef(p, move), Records: rangeToProto(cluster.OffsetRange{From: from, To: to}),
		}
		res, err := ask(ctx, node, node.connect(address), auditPatience, peer.ReadSourceCopy, req)
		if err != nil {
			// Do not wrap the error: the caller would mistake its code for that of AuditLog itself.
			return nil, fmt.Errorf("read the source's copy: %v", err)
		}
		var records []store.Record
		for _, r := range res.GetRecords() {
			records = append(records, store.Record{
				Offset: cluster.Offset(r.GetOffset()), Time: r.GetTime(), Key: r.GetKey(), Value: r.GetValue(),
			})
		}
		return records, nil
	}
}

func (a auditService) ReadSourceCopy(
	ctx context.Context, req *nodev1.ReadSourceCopyRequest,
) (*nodev1.ReadSourceCopyResponse, error) {
	p, move, err := refOf(req.GetMove())
	if err != nil {
		return nil, err
	}
	st, err := a.logAuditor(p)
	if err != nil {
		return nil, err
	}
	id, hwm, err := a.s.readableCopy(p, move)
	if err != nil {
		return nil, err
	}
	// Invariant I3: the owner has reused the offsets of the hidden tail for other records.
	want := rangeFromProto(req.GetRecords())
	records, err := st.ReadCopy(ctx, p, id, want.From, min(want.To, hwm))
	if err != nil {
		return nil, err
	}
	res := &nodev1.ReadSourceCopyResponse{}
	for _, r := range records {
		res.Records = append(res.Records, &nodev1.SourceRecord{
			Offset: uint64(r.Offset), Time: r.Time, Key: r.Key, Value: r.Value,
		})
	}
	return res, nil
}

// readableCopy returns this node's copy of a move, and the offset below which its records were acknowledged.
func (s *Source) readableCopy(p cluster.PartitionID, move cluster.MoveID) (store.Identity, cluster.Offset, error) {
	if m := s.Latest(Marker{Partition: p, MoveID: move}); m.KnowsHWM {
		return m.Identity, m.FrozenHWM, nil
	}
	arriving, err := s.cfg.journaledMove(p, move)
	if err == nil && !arriving.Reached {
		err = cluster.NotFound("this node has no readable copy of move %d of partition %s", move, p)
	}
	return store.Identity(move), arriving.ReadHWM, err
}

func (a auditService) GetArrival(
	ctx context.Context, req *nodev1.GetArrivalRequest,
) (*nodev1.GetArrivalResponse, error) {
	p, move, err := refOf(req.GetMove())
	if err != nil {
		return nil, err
	}
	key := journalKey(arrivalPrefix, p, move)
	saved, err := a.s.cfg.Journal.Load(key)
	if err != nil {
		return nil, fmt.Errorf("load %s: %w", key, err)
	}
	if b, ok := saved[key]; ok {
		res := &nodev1.GetArrivalResponse{}
		return res, proto.Unmarshal(b, res)
	}
	st, err := a.s.cfg.storeOf(p)
	if err != nil {
		return nil, err
	}
	if st.ArrivalAuditor == nil {
		return &nodev1.GetArrivalResponse{NotAuditable: "the destination's store does not support audits"}, nil
	}
	return describeArrival(ctx, st.ArrivalAuditor, p, move)
}

func describeArrival(
	ctx context.Context, st store.ArrivalAuditor, p cluster.PartitionID, move cluster.MoveID,
) (*nodev1.GetArrivalResponse, error) {
	arrival, err := st.Arrival(ctx, p, move)
	if errors.Is(err, store.ErrNotAuditable) {
		return &nodev1.GetArrivalResponse{NotAuditable: auditDetail(notAuditableReason(err))}, nil
	}
	return &nodev1.GetArrivalResponse{Arrival: arrival}, err
}

// saveArrival journals the description of the copy that the move installed, if its store has one.
func (o *opener) saveArrival(ctx context.Context) error {
	st, err := o.m.cfg.storeOf(o.p)
	if st.ArrivalAuditor == nil {
		return err
	}
	res, err := describeArrival(ctx, st.ArrivalAuditor, o.p, o.move)
	if err != nil {
		return err
	}
	b, err := proto.Marshal(res)
	if err != nil {
		return err
	}
	return o.m.cfg.Journal.Save(o.key(arrivalPrefix), b)
}

// notAuditableReason returns the message of an error that wraps store.ErrNotAuditable, without the words "not audited".
func notAuditableReason(err error) string {
	own := store.ErrNotAuditable.Error()
	return strings.TrimSuffix(strings.TrimPrefix(err.Error(), own+": "), ": "+own)
}

func rangeToProto(r cluster.OffsetRange) *nodev1.OffsetRange {
	return &nodev1.OffsetRange{From: uint64(r.From), To: uint64(r.To)}
}

func rangeFromProto(r *nodev1.OffsetRange) cluster.OffsetRange {
	return cluster.OffsetRange{From: cluster.Offset(r.GetFrom()), To: cluster.Offset(r.GetTo())}
}

func segmentToProto(s store.SegmentDigest) *nodev1.SegmentDigest {
	return &nodev1.SegmentDigest{Records: rangeToProto(s.Records), Size: uint64(s.Size), Digest: s.Digest}
}

func logAuditFromProto(res *nodev1.AuditLogResponse) store.LogAudit {
	out := store.LogAudit{
		Repaired: res.GetRepaired(), LogStart: cluster.Offset(res.GetLogStart()), Opened: res.GetOpened(),
	}
	for _, r := range res.GetCovered() {
		out.Covered = append(out.Covered, rangeFromProto(r))
	}
	for _, m := range res.GetMismatches() {
		out.Mismatches = append(out.Mismatches, store.Mismatch{File: m.GetFile(), Detail: m.GetDetail()})
	}
	return out
}

func (a auditService) GetFreezeResult(
	_ context.Context, req *nodev1.GetFreezeResultRequest,
) (*nodev1.GetFreezeResultResponse, error) {
	p, move, err := refOf(req.GetMove())
	if err != nil {
		return nil, err
	}
	res := &nodev1.GetFreezeResultResponse{}
	st, err := a.s.cfg.storeOf(p)
	if st.Volatile != nil {
		res.LostWrites, err = st.Volatile.LostWrites(p, move)
	}
	return res, err
}
