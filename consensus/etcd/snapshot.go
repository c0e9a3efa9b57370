package etcd

import (
	"context"
	"errors"
	"fmt"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
	"go.uber.org/zap"

	"github.com/naradctl/naradctl-plane/consensus"
	"github.com/naradctl/naradctl-plane/internal/backoff"
)

const (
	// entryBytes estimates the minimum size of an entry and its key. It is used to delay the next snapshot until the
	// log is about as large as the state.
	entryBytes = 256
	// truncateStep is how many entries one transaction deletes. Large deletes block etcd's other clients.
	truncateStep = 1000
)

// runSnapshots keeps the log short while this controller leads.
func (t *term) runSnapshots(ctx context.Context) {
	b := t.b
	for {
		last, err := b.newestState(ctx)
		if err == nil {
			due := last.Index + max(b.cfg.SnapshotEntries, uint64(last.Bytes)/entryBytes)
			if err = b.wait(ctx, func() bool { return b.mu.applied >= due }); err == nil {
				err = t.snapshot(ctx, last)
			}
		}
		if ctx.Err() != nil || errors.Is(err, errDeposed) || errors.Is(err, consensus.ErrStopped) {
			return
		}
		if err != nil {
			b.log.Warn("log truncation failed; retrying", zap.Error(err))
			if !backoff.Sleep(ctx, 5*time.Second) {
				return
			}
		}
	}
}

// snapshot writes a new snapshot and truncates the log. It keeps the previous snapshot, which controllers may still be
// reading.
func (t *term) snapshot(ctx context.Context, last stateRecord) error {
	s, err := t.b.saveState(ctx, t.number, t.fenced)
	if err != nil {
		return err
	}
	s.Before = last.Key
	if err := t.fenced(ctx, clientv3.OpPut(t.b.keys.state(), marshal(s))); err != nil {
		return fmt.Errorf("announce the snapshot: %w", err)
	}
	t.b.log.Info("snapshot written", zap.Uint64("index", s.Index), zap.Int64("bytes", s.Bytes))
	if last.Key != "" {
		// This also deletes the chunks of older, incomplete snapshots.
		if err := t.fenced(ctx, clientv3.OpDelete(t.b.keys.state()+"/", clientv3.WithRange(last.Key))); err != nil {
			return fmt.Errorf("delete older snapshots: %w", err)
		}
	}
	return t.truncate(ctx, s.Index)
}

// truncate deletes the log up to index upTo. Up to SnapshotEntries entries are spared for live controllers that lag
// behind.
func (t *term) truncate(ctx context.Context, upTo uint64) error {
	b := t.b
	b.mu.Lock()
	bound := upTo - min(upTo, b.cfg.SnapshotEntries)
	for _, m := range b.mu.view.list(b.mu.self, b.mu.head, b.mu.applied) {
		if m.Active {
			upTo = min(upTo, max(bound, b.mu.head-m.Lag))
		}
	}
	b.mu.Unlock()
	resp, err := b.cli.Get(ctx, b.keys.log(), append(clientv3.WithFirstKey(), clientv3.WithKeysOnly())...)
	if err != nil || len(resp.Kvs) == 0 {
		return err
	}
	first, err := parseIndex(resp.Kvs[0].Key[len(b.keys.log()):])
	if err != nil {
		return err
	}
	for at := first; at <= upTo; {
		at = min(at+truncateStep, upTo+1)
		if err := t.fenced(ctx,
			clientv3.OpDelete(b.keys.log(), clientv3.WithRange(b.keys.record(at))),
			clientv3.OpDelete(b.keys.parts(), clientv3.WithRange(b.keys.parts()+formatIndex(at))),
		); err != nil {
			return fmt.Errorf("truncate the log: %w", err)
		}
	}
	return nil
}

// saveState stores the current state in chunks. The snapshot takes effect only when the caller writes the returned
// record.
func (b *Backend) saveState(
	ctx context.Context, term uint64, put func(context.Context, ...clientv3.Op) error,
) (s stateRecord, err error) {
	snap, err := b.sm.Snapshot()
	if err != nil {
		return s, fmt.Errorf("pin the state: %w", err)
	}
	defer func() { err = errors.Join(err, snap.Close()) }()
	s = stateRecord{Index: snap.Index(), Key: b.keys.stateParts(snap.Index(), term)}
	w := valueWriter{put: func(i int, value []byte) error {
		return put(ctx, clientv3.OpPut(partKey(s.Key, i), string(value)))
	}}
	_, err = snap.WriteTo(&w)
	if err == nil {
		err = w.flush()
	}
	if err != nil {
		return s, fmt.Errorf("write the state: %w", err)
	}
	s.Parts, s.Bytes, s.Hash = w.parts, w.bytes, w.hash.Sum64()
	return s, nil
}
