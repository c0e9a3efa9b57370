package transfer

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"io"
	"net/http"
	"strconv"
	"strings"
	"sync"

	"go.uber.org/zap"

	"github.com/naradctl/naradctl-plane/internal/cluster"
	"github.com/naradctl/naradctl-plane/internal/faults"
	nodev1 "github.com/naradctl/naradctl-plane/proto/naradnode/v1"
	"github.com/naradctl/naradctl-plane/transfer/handoff"
	"github.com/naradctl/naradctl-plane/transfer/store"
)

// Begin implements the TransferService.
func (s *Source) Begin(ctx context.Context, req *nodev1.BeginRequest) (*nodev1.BeginResponse, error) {
	id, move, err := refOf(req.GetMove())
	if err != nil {
		return nil, err
	}
	inc, err := s.registered()
	if err != nil {
		return nil, err
	}
	if err := s.admitDown(ctx, id, move); err != nil {
		return nil, err
	}
	o, err := s.mark(ctx, s.part(id), move, cluster.NodeID(req.GetDestination()))
	if err != nil {
		return nil, err
	}
	// One failure may be a lost packet, and copying is harmless. Only the freeze requires a success.
	if err := o.reachDestination(ctx); err != nil && o.reachFailures.Load() > 1 {
		return nil, err
	}
	if req.GetOfferOnly() {
		return o.offer(ctx)
	}
	if err := s.checkHonorsDirectory(ctx, id, move, req); err != nil {
		return nil, err
	}
	o.send(handoff.Restarted{})
	o.noteDestination(req)
	m, err := o.begin(ctx, req.GetWarm())
	if err != nil {
		return nil, fmt.Errorf("manifest of partition %s: %w", id, err)
	}
	// The manifest is valid only for this incarnation, and the node may have registered again in the meantime.
	if now, err := s.registered(); err != nil || now != inc {
		return nil, errors.Join(err, cluster.Unavailable(cluster.CauseStarting,
			"node %s is registering again", s.cfg.ID))
	}
	return &nodev1.BeginResponse{Incarnation: uint64(inc), Manifest: o.publish(m, 0)}, nil
}

// reachDestination returns an error if the destination accepts no new connections. It checks nothing while the
// partition is frozen, because the check would prolong the freeze.
func (o *outbound) reachDestination(ctx context.Context) error {
	if phase := o.phase(); o.src.cfg.Reach == nil || phase == handoff.Freezing || phase == handoff.Frozen {
		return nil
	}
	if err := o.src.cfg.Reach(ctx, o.markerNow().Destination); err != nil {
		o.reachFailures.Add(1)
		return err
	}
	o.reachFailures.Store(0)
	return nil
}

// admitDown lets an operator's move read the files of a service that is down. Any other move waits for the service.
func (s *Source) admitDown(ctx context.Context, id cluster.PartitionID, move cluster.MoveID) error {
	// The lookup's error can be ignored: without a store the move fails in mark, which returns that error.
	st := s.cfg.abilitiesOf(id).Down
	if st == nil {
		return nil
	}
	c, _, _ := s.cfg.activeCopy(id)
	stranded := c.Stranded != nil && !c.Stranded.Complete
	if !stranded && !st.IsDown(id) {
		return nil
	}
	v, err := s.cfg.readMove(ctx, id, move)
	if a := v.Assignment; err != nil || a == nil || !v.Current || a.Owner != s.cfg.ID || a.Unconfirmed ||
		a.Origin() != cluster.ByOperator || stranded && !a.Failure.Stranded {
		return err
	}
	p := s.part(id)
	p.gate.Lock()
	defer p.gate.Unlock()
	if stranded {
		return st.AdmitStranded(id, move)
	}
	return st.AdmitDown(id, move)
}

// mark returns the move's outbound. On the first call it makes the marker durable and starts the outbound.
func (s *Source) mark(
	ctx context.Context, p *sourcePartition, move cluster.MoveID, dest cluster.NodeID,
) (*outbound, error) {
	p.mu.Lock()
	o, a, removals := p.mu.moves[move], p.mu.assignment, p.mu.removals
	p.mu.Unlock()
	if o != nil {
		return o, o.usable()
	}
	// The watch may lag, so confirm the move with a linearizable read. A marker for an ended move would cost another
	// read later, and must not affect a copy that has since moved back to this node.
	if a == nil || a.MoveID != move || a.Owner != s.cfg.ID || a.Target != dest {
		v, err := s.cfg.readMove(ctx, p.id, move)
		if err != nil {
			return nil, err
		}
		a = v.Assignment
		if a == nil || !v.Current || a.Owner != s.cfg.ID || a.Target != dest {
			e := cluster.Errorf(cluster.ReasonMoveMismatch, "move %d of partition %s to %s is not current",
				move, p.id, dest)
			e.Assignment, e.Outcome = v.Assignment, v.Outcome
			return nil, e
		}
	}
	p.gate.Lock()
	defer p.gate.Unlock()
	p.mu.Lock()
	defer p.mu.Unlock()
	if o := p.mu.moves[move]; o != nil {
		return o, o.usable()
	}
	if now := p.mu.assignment; p.mu.removals > removals || now != nil && now.Epoch > a.Epoch && now.MoveID != move {
		// The move ended after the read, or its topic was deleted. A marker created now would miss that notification.
		e := cluster.Errorf(cluster.ReasonMoveMismatch, "move %d of partition %s is not current", move, p.id)
		e.Assignment = now
		return nil, e
	}
	c, ok, err := s.cfg.activeCopy(p.id)
	switch {
	case err != nil:
		return nil, fmt.Errorf("find the copy of partition %s: %w", p.id, err)
	case !ok || c.Pending != nil || !c.Open && c.Stranded == nil:
		return nil, cluster.Errorf(cluster.ReasonNotOwner, "partition %s is not open here yet", p.id)
	case cluster.MoveID(c.Identity) >= move:
		return nil, cluster.Errorf(cluster.ReasonMoveMismatch, "move %d is obsolete: a later move has brought "+
			"partition %s here", move, p.id)
	}
	m := Marker{Partition: p.id, MoveID: move, Destination: dest, Identity: c.Identity, Audit: cluster.AuditPending}
	// Enable the lease check first: as soon as the marker may be durable, every acknowledgement requires a lease.
	s.cfg.Store.SetOutbound(p.id, true)
	if err := s.saveMarker(m); err != nil {
		if len(p.mu.moves) == 0 {
			s.cfg.Store.SetOutbound(p.id, false)
		}
		return nil, err
	}
	if err := hit(faults.HandoffMarked, p.id, move, 0); err != nil {
		return nil, err
	}
	return s.run(p, m, handoff.New(), a.Epoch), nil
}

// usable returns an error if the move has ended or is fenced.
func (o *outbound) usable() error {
	switch o.phase() {
	case handoff.Redirecting, handoff.Flipped, handoff.Unmarking, handoff.Gone:
		return cluster.Errorf(cluster.ReasonMoveMismatch, "move %d of partition %s is over", o.move, o.p)
	case handoff.Fenced:
		return cluster.Unavailable(cluster.CauseStarting,
			"the source has just restarted and is confirming the owner of partition %s", o.p)
	default:
		return nil
	}
}

// begun returns the node's incarnation and the move's outbound. It fails unless the node is registered and the move is
// usable.
func (s *Source) begun(ref *nodev1.MoveRef) (cluster.Incarnation, *outbound, error) {
	p, move, err := refOf(ref)
	if err != nil {
		return 0, nil, err
	}
	inc, err := s.registered()
	if err != nil {
		return 0, nil, err
	}
	o := s.outbound(p, move)
	if o == nil {
		return 0, nil, cluster.Errorf(cluster.ReasonMoveMismatch,
			"move %d of partition %s was not started on this node", move, p)
	}
	return inc, o, o.usable()
}

// Manifest implements the TransferService.
func (s *Source) Manifest(ctx context.Context, req *nodev1.ManifestRequest) (*nodev1.ManifestResponse, error) {
	if m, err := s.promoted(req.GetMove()); m != nil || err != nil {
		return m, err
	}
	inc, o, err := s.begun(req.GetMove())
	if err != nil {
		return nil, err
	}
	if err := o.authorize(ctx); err != nil {
		return nil, err
	}
	o.setPaced(req.GetPaced())
	m, err := o.currentManifest(ctx, filesFromProto(req.GetKnown()))
	if err != nil {
		return nil, fmt.Errorf("manifest of partition %s: %w", o.p, err)
	}
	return &nodev1.ManifestResponse{Incarnation: uint64(inc), Manifest: o.publish(m, req.GetBase())}, nil
}

// PrepareHandoff implements the TransferService. Requests for one move share one handoff.
func (s *Source) PrepareHandoff(
	ctx context.Context, req *nodev1.PrepareHandoffRequest,
) (*nodev1.PrepareHandoffResponse, error) {
	inc, o, err := s.begun(req.GetMove())
	if err != nil {
		return nil, err
	}
	if err := o.authorize(ctx); err != nil {
		return nil, err
	}
	o.setPaced(false)
	if err := o.reachDestination(ctx); err != nil {
		return nil, err
	}
	ev := handoff.Prepared{Incarnation: inc, TTL: req.GetTtl().AsDuration()}
	if ev.TTL <= 0 {
		return nil, cluster.Invalid("ttl", "must be positive")
	}
	_, _ = rand.Read(ev.Nonce[:]) // never fails
	reply := newInbox(s.cfg.Runtime)
	if !o.inbox.post(message{event: ev, reply: reply, known: filesFromProto(req.GetKnown()), base: req.GetBase()}) {
		return nil, cluster.Unavailable(cluster.CauseMoveEnding, "move %d of partition %s is ending", o.move, o.p)
	}
	switch answer := reply.next(ctx, s.cfg.Runtime, never).(type) {
	case *nodev1.PrepareHandoffResponse:
		return answer, nil
	case error:
		return nil, answer
	}
	return nil, ctx.Err()
}

// KeepFrozen implements the TransferService.
func (s *Source) KeepFrozen(ctx context.Context, req *nodev1.KeepFrozenRequest) (*nodev1.KeepFrozenResponse, error) {
	_, o, err := s.begun(req.GetMove())
	if err != nil {
		return nil, err
	}
	st, h := o.state(), cluster.Handoff(req.GetHandoff())
	if st.Phase != handoff.Frozen || st.Handoff != h {
		return nil, cluster.Errorf(cluster.ReasonHandoffRevoked, "handoff %d of move %d of partition %s is not frozen",
			h, o.move, o.p)
	}
	if cause := req.GetAbort(); cause != "" {
		o.send(handoff.Aborted{Handoff: h, Cause: cluster.Excerpt(cause)})
	}
	o.send(handoff.Progressed{Handoff: h, Step: req.GetStep()})
	return &nodev1.KeepFrozenResponse{}, nil
}

// NotifyOpened implements the TransferService. The call is only a hint that triggers a linearizable read.
func (s *Source) NotifyOpened(
	ctx context.Context, req *nodev1.NotifyOpenedRequest,
) (*nodev1.NotifyOpenedResponse, error) {
	p, move, err := refOf(req.GetMove())
	if err != nil {
		return nil, err
	}
	if o := s.outbound(p, move); o != nil {
		o.send(handoff.Hinted{})
	}
	return &nodev1.NotifyOpenedResponse{}, nil
}

// Handler serves bulk reads, page streams, replication streams and the progress of readings under BulkPath.
func (s *Source) Handler() http.Handler { return http.HandlerFunc(s.serveBulk) }

// bulkRequest is a parsed bulk request.
type bulkRequest struct {
	o           *outbound
	file        store.File
	start, size int64
}

func (s *Source) serveBulk(w http.ResponseWriter, r *http.Request) {
	if r.Header.Get("Upgrade") == tunnelProtocol {
		s.serveStream(w, r)
		return
	}
	if r.URL.Path == pageStreamPath {
		s.servePages(w, r)
		return
	}
	if strings.HasPrefix(r.URL.Path, readingPath) {
		s.serveReading(w, r)
		return
	}
	if strings.HasPrefix(r.URL.Path, samplePath) {
		s.serveSample(w, r)
		return
	}
	b, status, err := s.parseBulk(r)
	if err != nil {
		http.Error(w, err.Error(), status)
		return
	}
	f, err := s.cfg.Store.OpenFile(b.o.p, b.file.Name)
	if err != nil {
		status = readStatus(err)
		if cluster.ReasonOf(err) == cluster.ReasonNotFound || cluster.ReasonOf(err) == cluster.ReasonNotOwner {
			status = http.StatusNotFound
		}
		http.Error(w, err.Error(), status)
		return
	}
	defer func() {
		if err := f.Close(); err != nil {
			b.o.log.Warn("close after a bulk read", zap.Error(err))
		}
	}()
	// Only synced data is served. A range that extends beyond it must be requested again later.
	end := b.start + b.size
	if end > f.Size() {
		http.Error(w, fmt.Sprintf("range ends at %d, but only %d bytes are synced", end, f.Size()),
			http.StatusRequestedRangeNotSatisfiable)
		return
	}
	w.Header().Set("Content-Type", "application/octet-stream")
	w.Header().Set("Content-Length", strconv.FormatInt(b.size, 10))
	w.Header().Set("Content-Range", fmt.Sprintf("bytes %d-%d/%d", b.start, end-1, f.Size()))
	w.WriteHeader(http.StatusPartialContent)
	b.o.paceResponse(r.Context(), r.Header.Get(headerPaced) != "")
	if err := b.send(r.Context(), w, f); err != nil {
		// The status line has been sent, so the only way to signal the error is to abort the body.
		b.o.log.Warn("bulk read ended early", zap.String("file", b.file.Name), zap.Error(err))
		panic(http.ErrAbortHandler)
	}
}

var buffers = sync.Pool{New: func() any { return new([bufferSize]byte) }}

// touchEvery is how many bytes are sent between two recordings of the destination's progress.
const touchEvery = 64 << 10

// send writes the range to w. Sent bytes count as progress of the destination.
func (b bulkRequest) send(ctx context.Context, w io.Writer, f io.ReaderAt) error {
	buf := buffers.Get().(*[bufferSize]byte)
	defer buffers.Put(buf)
	for at, end := b.start, b.start+b.size; at < end; {
		want := int(min(bufferSize, end-at))
		if err := b.o.pacing.Wait(ctx, want); err != nil {
			return err
		}
		n, err := f.ReadAt(buf[:want], at)
		if n == 0 || (err != nil && !errors.Is(err, io.EOF)) {
			return fmt.Errorf("read %s at %d: %w", b.file.Name, at, err)
		}
		for out := buf[:n]; len(out) > 0; {
			k, err := w.Write(out[:min(len(out), touchEvery)])
			if err != nil {
				return err
			}
			b.o.touch()
			out = out[k:]
		}
		at += int64(n)
	}
	return nil
}

func (s *Source) parseBulk(r *http.Request) (b bulkRequest, status int, err error) {
	rest, ok := strings.CutPrefix(r.URL.Path, BulkPath)
	parts := strings.Split(rest, "/")
	if !ok || len(parts) != 3 || !plainName(parts[2]) {
		return b, http.StatusNotFound, cluster.NotFound("no such path")
	}
	topic, err1 := strconv.ParseUint(parts[0], 10, 64)
	index, err2 := strconv.ParseUint(parts[1], 10, 32)
	move, err3 := strconv.ParseUint(r.Header.Get(HeaderMoveID), 10, 64)
	inc, err4 := strconv.ParseUint(r.Header.Get(HeaderIncarnation), 10, 64)
	if err := errors.Join(err1, err2, err3, err4); err != nil {
		return b, http.StatusBadRequest, err
	}
	p := cluster.PartitionID{Topic: cluster.TopicID(topic), Index: uint32(index)}
	now, o, err := s.begun(moveRef(p, cluster.MoveID(move)))
	switch {
	case cluster.ReasonOf(err) == cluster.ReasonNoLeader:
		return b, http.StatusServiceUnavailable, err
	case err != nil:
		return b, http.StatusConflict, err
	case now != cluster.Incarnation(inc):
		return b, http.StatusPreconditionFailed, cluster.Errorf(cluster.ReasonStaleIncarnation,
			"this is incarnation %d", now)
	}
	b.o = o
	if b.file, ok = o.file(parts[2]); !ok {
		return b, http.StatusNotFound, cluster.NotFound("no file %s in the manifest of partition %s", parts[2], p)
	}
	if b.file.Identity != r.Header.Get(HeaderFileIdentity) {
		return b, http.StatusPreconditionFailed, cluster.Errorf(cluster.ReasonStaleIncarnation, "%s was replaced",
			b.file.Name)
	}
	if b.start, b.size, err = parseRange(r.Header.Get("Range")); err != nil {
		return b, http.StatusRequestedRangeNotSatisfiable, err
	}
	return b, 0, nil
}

// parseRange accepts one range with both ends, "bytes=a-b".
func parseRange(h string) (start, size int64, err error) {
	spec, ok := strings.CutPrefix(h, "bytes=")
	a, z, ok2 := strings.Cut(spec, "-")
	if !ok || !ok2 || strings.Contains(z, ",") {
		return 0, 0, cluster.Invalid("range", "%q must be a single range with a start and an end", h)
	}
	first, err1 := strconv.ParseUint(a, 10, 62)
	last, err2 := strconv.ParseUint(z, 10, 62)
	if err1 != nil || err2 != nil || last < first {
		return 0, 0, cluster.Invalid("range", "%q must be a single range with a start and an end", h)
	}
	return int64(first), int64(last-first) + 1, nil
}
