package etcd

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"

	"github.com/zeebo/xxh3"
	"go.etcd.io/etcd/api/v3/mvccpb"
	clientv3 "go.etcd.io/etcd/client/v3"
	"go.uber.org/zap"

	"github.com/naradctl/naradctl-plane/internal/cmdline"
	"github.com/naradctl/naradctl-plane/internal/host/atomicfile"
)

// checkpointFile holds a recent checkpoint, so that a rollback is also detected across a restart.
const checkpointFile = "etcd-checkpoint"

// checkpoint identifies a log record that this controller has applied. Records are immutable, so a missing or different
// record at Index proves a rollback of the log.
type checkpoint struct {
	Index uint64 `json:"index"`
	Hash  uint64 `json:"hash,string"`
}

// loadCheckpoint returns the zero checkpoint if the directory has none.
func loadCheckpoint(dir string) (c checkpoint, err error) {
	file := filepath.Join(dir, checkpointFile)
	raw, err := os.ReadFile(file)
	if errors.Is(err, fs.ErrNotExist) {
		return c, nil
	}
	if err != nil {
		return c, err
	}
	if err := json.Unmarshal(raw, &c); err != nil {
		return c, fmt.Errorf("%s is corrupt; delete it and restart the controller: %w", file, err)
	}
	return c, nil
}

// saveCheckpoint persists the latest checkpoint. A failure is harmless: the previous checkpoint stays valid.
func (b *Backend) saveCheckpoint() {
	_, latest := b.position()
	if latest == b.dir.checkpoint {
		return
	}
	if err := atomicfile.ReplaceState(filepath.Join(b.dir.path, checkpointFile), []byte(marshal(latest))); err != nil {
		b.log.Warn("cannot save the etcd log checkpoint", zap.Error(err))
		return
	}
	b.dir.checkpoint = latest
}

func (b *Backend) advanceCheckpoint(index uint64, value []byte) {
	next := checkpoint{Index: index, Hash: xxh3.Hash(value)}
	b.mu.Lock()
	defer b.mu.Unlock()
	if index > b.mu.checkpoint.Index {
		b.mu.checkpoint = next
	}
}

// position returns the highest index that this controller has applied, and its latest checkpoint.
func (b *Backend) position() (uint64, checkpoint) {
	b.mu.Lock()
	defer b.mu.Unlock()
	return max(b.mu.applied, b.mu.checkpoint.Index), b.mu.checkpoint
}

// verifyLog returns the log's last index, or a fatal error if the log does not extend what was applied here.
func (b *Backend) verifyLog(ctx context.Context) (head uint64, err error) {
	applied, check := b.position()
	resp, err := try(ctx, b, func(ctx context.Context) (*clientv3.TxnResponse, error) {
		return b.cli.Txn(ctx).Then(
			clientv3.OpGet(b.keys.head()),
			clientv3.OpGet(b.keys.record(check.Index)),
			clientv3.OpGet(b.keys.log(), clientv3.WithRange(b.keys.record(check.Index)), clientv3.WithCountOnly()),
		).Commit()
	})
	if err != nil {
		return 0, err
	}
	if head, err = b.checkHead(resp.Responses[0].GetResponseRange().Kvs, applied); err != nil {
		return 0, err
	}
	// The log is truncated from its start, so the record may be absent only if all earlier ones are.
	diverged := resp.Responses[2].GetResponseRange().Count > 0
	if found := resp.Responses[1].GetResponseRange().Kvs; len(found) > 0 {
		diverged = xxh3.Hash(found[0].Value) != check.Hash
	}
	if diverged {
		return 0, b.rolledBack("log entry %d differs from the one that this controller applied", check.Index)
	}
	return head, nil
}

// checkHead parses a linearizable read of the head key. applied must have been taken before that read was sent.
func (b *Backend) checkHead(kvs []*mvccpb.KeyValue, applied uint64) (uint64, error) {
	if len(kvs) == 0 {
		return 0, b.rolledBack("%s is missing", b.keys.head())
	}
	head, err := parseIndex(kvs[0].Value)
	if err != nil {
		return 0, fatal("%w: %s: %w", ErrForeign, b.keys.head(), err)
	}
	if head < applied {
		return 0, b.rolledBack("its log ends at index %d, but this controller has applied %d", head, applied)
	}
	return head, nil
}

func (b *Backend) rolledBack(format string, args ...any) error {
	return fatal("%w: %s. Keep this data directory: it holds the newer state. Stop all controllers, run %q, and "+
		`restore that backup under a new prefix (docs/etcd.md, "Recover from an etcd rollback")`, ErrSetBack,
		fmt.Sprintf(format, args...), cmdline.SnapshotSave.With("plane.snap", "--data-dir", b.cfg.DataDir))
}
