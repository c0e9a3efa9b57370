package etcdraft

import (
	"bytes"
	"context"
	"io"
	"net/http"
	"net/http/httptest"

	"go.etcd.io/raft/v3/raftpb"
	"go.uber.org/zap"

	"github.com/naradctl/naradctl-plane/consensus"
	raftv1 "github.com/naradctl/naradctl-plane/proto/naradplane/raft/v1"
)

// CreateWAL makes a log on disk for tests of the LogStore alone.
func CreateWAL(dir string, conf *raftpb.ConfState) error {
	return createWALLog(dir, &raftv1.WALMetadata{ClusterId: "c", RaftId: 1, StoreId: "s", Name: "n"}, conf,
		zap.NewNop())
}

// OpenWAL opens a log on disk.
func OpenWAL(dir string, applied uint64) (LogStore, error) {
	_, l, err := openWALLog(dir, applied, zap.NewNop())
	if err != nil {
		return nil, err // Not l: a nil *walLog is not a nil LogStore.
	}
	return l, nil
}

// RaftVoters returns the voters by which raft counts, which Members does not show.
func (d *Driver) RaftVoters() []uint64 { return d.rn.Status().Config.Voters[0].Slice() }

// UseLog directs the driver's writes to a wrapper of its log.
func (d *Driver) UseLog(log LogStore) { d.log = log }

// Defends reports whether the member behind a handler answers a probe with its claim.
func Defends(h http.Handler) bool {
	w := httptest.NewRecorder()
	h.ServeHTTP(w, httptest.NewRequest(http.MethodGet, pathIdentity, nil))
	return claimIn(w.Header()).process != 0
}

// Receive delivers a peer's message.
func (b *Backend) Receive(ctx context.Context, m *raftpb.Message) error {
	return b.received(ctx, consensus.ID(m.GetFrom()), []*raftpb.Message{m})
}

// ReceiveSnapshot delivers a peer's snapshot through the spool.
func (b *Backend) ReceiveSnapshot(ctx context.Context, m *raftpb.Message, state io.WriterTo) error {
	var stream bytes.Buffer
	if err := writeSnapshot(&stream, nil, state, func() {}); err != nil {
		return err
	}
	if _, err := readSnapshotHeader(&stream); err != nil {
		return err
	}
	if err := b.transport.spool.receive(m.GetSnapshot().GetMetadata(), &stream); err != nil {
		return err
	}
	return b.transport.stepSnapshot(ctx, b, m)
}
