package transfer

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"net"
	"net/http"
	"strconv"
	"strings"

	"go.uber.org/zap"

	"github.com/naradctl/naradctl-plane/internal/rpc/checksum"
	"github.com/naradctl/naradctl-plane/internal/rpc/compression"
	"github.com/naradctl/naradctl-plane/internal/rpc/relay"
	nodev1 "github.com/naradctl/naradctl-plane/proto/naradnode/v1"
	"github.com/naradctl/naradctl-plane/transfer/handoff"
	"github.com/naradctl/naradctl-plane/transfer/store"
)

// This file is the source's side of preflight checks and warm moves.

// maxReplicationStreams limits the concurrent streams of one move.
const maxReplicationStreams = 16

// offer answers a Begin that asks only for the source's preflight checks.
func (o *outbound) offer(ctx context.Context) (*nodev1.BeginResponse, error) {
	st, err := o.authorizedStore(ctx)
	if err != nil {
		return nil, err
	}
	state := o.state()
	offer, err := st.Offer(ctx, o.p, o.move)
	if err != nil && state.Phase == handoff.Frozen {
		// The destination has started over, and a standby cannot catch up with a stopped source.
		o.send(handoff.Aborted{Handoff: state.Handoff, Cause: "the destination started a new attempt"})
	}
	return &nodev1.BeginResponse{Offer: offerToProto(offer)}, err
}

// PrepareCutover implements the ReplicationService.
func (s *Source) PrepareCutover(
	ctx context.Context, req *nodev1.PrepareCutoverRequest,
) (*nodev1.PrepareCutoverResponse, error) {
	_, o, err := s.begun(req.GetMove())
	if err != nil {
		return nil, err
	}
	st, err := o.authorizedStore(ctx)
	if err != nil {
		return nil, err
	}
	return &nodev1.PrepareCutoverResponse{}, st.PrepareCutover(ctx, o.p, o.move)
}

// authorize admits only the move's destination if the store can replicate. Specs contain credentials, and a stream
// reaches the database itself.
func (o *outbound) authorize(ctx context.Context) error {
	if st, err := o.src.cfg.storeOf(o.p); st.Replicating == nil || o.src.cfg.Authorize == nil {
		return err
	}
	return o.src.cfg.Authorize(ctx, o.markerNow().Destination)
}

func (o *outbound) authorizedStore(ctx context.Context) (store.Replicating, error) {
	if err := o.authorize(ctx); err != nil {
		return nil, err
	}
	st, err := o.src.cfg.requireReplicating(o.p)
	return st.Replicating, err
}

// begin switches the source to the method that the destination selected, and returns the first manifest.
func (o *outbound) begin(ctx context.Context, warm bool) (store.Manifest, error) {
	if !warm {
		if err := o.authorize(ctx); err != nil {
			return store.Manifest{}, err
		}
		if err := o.stopReplication(); err != nil {
			return store.Manifest{}, err
		}
		// The previous attempt may have failed because of digests that a wrong pattern has left stale.
		if st := o.src.cfg.abilitiesOf(o.p).Patterns; st != nil {
			st.RecheckPatterns(o.p)
		}
		return o.fileManifest(nil)
	}
	st, err := o.authorizedStore(ctx)
	if err != nil {
		return store.Manifest{}, err
	}
	spec, err := st.StartReplication(ctx, o.p, o.move)
	if err != nil {
		return store.Manifest{}, err
	}
	m, err := o.currentManifest(ctx, nil)
	if m.Replication != nil {
		m.Replication.Spec = spec
	}
	return m, err
}

// currentManifest returns the replication position in a warm move, and the files otherwise.
func (o *outbound) currentManifest(ctx context.Context, known []store.File) (store.Manifest, error) {
	st, err := o.src.cfg.storeOf(o.p)
	if err != nil {
		return store.Manifest{}, err
	}
	if st.Replicating != nil {
		if state, err := st.Replicating.Replication(ctx, o.p, o.move); state != nil || err != nil {
			return store.Manifest{Replication: state}, err
		}
	}
	return o.fileManifest(known)
}

func (o *outbound) stopReplication() error {
	st := o.src.cfg.abilitiesOf(o.p).Replicating // a partition without a store has nothing to undo
	if st == nil {
		return nil
	}
	return st.StopReplication(o.p, o.move)
}

// endReplication cleans up after a move that has ended. A failure does not delay the move, because the store retries.
func (o *outbound) endReplication() {
	o.closeStreams()
	if err := o.stopReplication(); err != nil {
		o.log.Warn("cannot clean up after a warm move", zap.Error(err))
	}
}

// serveStream connects the destination's standby to the local database until either closes or the move ends.
func (s *Source) serveStream(w http.ResponseWriter, r *http.Request) {
	ref, err := parseStream(r)
	if err != nil {
		http.Error(w, err.Error(), http.StatusBadRequest)
		return
	}
	_, o, err := s.begun(ref)
	if err != nil {
		http.Error(w, err.Error(), http.StatusConflict)
		return
	}
	st, err := o.authorizedStore(r.Context())
	if err != nil {
		http.Error(w, err.Error(), http.StatusForbidden)
		return
	}
	defer o.streamCount.Add(-1)
	if o.streamCount.Add(1) > maxReplicationStreams {
		text := fmt.Sprintf("a move may have at most %d replication streams", maxReplicationStreams)
		http.Error(w, text, http.StatusTooManyRequests)
		return
	}
	database, err := st.DialSource(r.Context(), o.p, o.move)
	if err != nil {
		http.Error(w, err.Error(), http.StatusBadGateway)
		return
	}
	defer database.Close()
	if r.Header.Get(headerChecksums) == checksumFormat {
		w.Header().Set(headerChecksums, checksumFormat)
		database = checksum.Socket(database, func(err error) {
			if errors.Is(err, checksum.ErrDamaged) {
				o.log.Warn("a replication stream was damaged in transit", zap.Error(err))
			}
		})
	}
	peer, err := acceptUpgrade(w, r)
	if err != nil {
		o.log.Warn("cannot accept a replication stream", zap.Error(err))
		return
	}
	o.paceResponse(r.Context(), r.Header.Get(headerPaced) != "")
	relay.Join(o.streams, peer, pacedConn{database, o})
}

func parseStream(r *http.Request) (*nodev1.MoveRef, error) {
	first, second, _ := strings.Cut(strings.TrimPrefix(r.URL.Path, BulkPath), "/")
	topic, topicErr := strconv.ParseUint(first, 10, 64)
	index, indexErr := strconv.ParseUint(second, 10, 32)
	move, moveErr := strconv.ParseUint(r.Header.Get(HeaderMoveID), 10, 64)
	return &nodev1.MoveRef{TopicId: topic, Index: uint32(index), MoveId: move}, errors.Join(topicErr, indexErr, moveErr)
}

func acceptUpgrade(w http.ResponseWriter, r *http.Request) (net.Conn, error) {
	// The server's read buffer is empty, because the client waits for the response.
	conn, _, err := http.NewResponseController(w).Hijack()
	if err != nil {
		http.Error(w, "replication streams require HTTP/1.1", http.StatusHTTPVersionNotSupported)
		return nil, err
	}
	w.Header().Set("Connection", "Upgrade")
	w.Header().Set("Upgrade", tunnelProtocol)
	response := bytes.NewBufferString("HTTP/1.1 101 Switching Protocols\r\n")
	_ = w.Header().Write(response) // a buffer does not fail
	response.WriteString("\r\n")
	if _, err := response.WriteTo(conn); err != nil {
		return nil, errors.Join(err, conn.Close())
	}
	return compression.Upgraded(r, conn), nil
}
