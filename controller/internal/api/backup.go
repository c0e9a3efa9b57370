package api

import (
	"bufio"
	"context"
	"errors"
	"time"

	"github.com/naradctl/naradctl-plane/fsm"
	planev1 "github.com/naradctl/naradctl-plane/proto/naradplane/v1"
	"github.com/naradctl/naradctl-plane/proto/naradplane/v1/planev1connect"
)

// snapshotPartBytes bounds one message of a backup.
const snapshotPartBytes = 256 << 10

// SaveSnapshot streams a backup of this controller's state, which is current as of the call.
func (s *Server) SaveSnapshot(
	ctx context.Context, _ *planev1.SaveSnapshotRequest, stream planev1connect.ClusterServiceSaveSnapshotServerStream,
) (err error) {
	if err := s.deps.Controller.Barrier(ctx); err != nil {
		return err
	}
	snap, err := s.deps.Machine.Snapshot()
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, snap.Close()) }()
	out := bufio.NewWriterSize(chunkWriter{func(b []byte) error {
		if err := extendWrite(ctx, s.deps.WriteTimeout); err != nil {
			return err
		}
		return stream.Send(&planev1.SaveSnapshotResponse{Data: b})
	}}, snapshotPartBytes)
	cfg := s.deps.Controller.Config()
	if err := snap.WriteBackup(out, fsm.BackupHeader{
		ClusterID: cfg.ClusterID, CreatedAt: time.Now(), Controller: cfg.Name, Version: cfg.Version,
	}); err != nil {
		return err
	}
	return out.Flush()
}

// chunkWriter is an io.Writer that sends messages of at most snapshotPartBytes.
type chunkWriter struct{ send func([]byte) error }

func (p chunkWriter) Write(b []byte) (int, error) {
	written := 0
	for len(b) > 0 {
		n := min(len(b), snapshotPartBytes)
		if err := p.send(b[:n]); err != nil {
			return written, err
		}
		written, b = written+n, b[n:]
	}
	return written, nil
}
