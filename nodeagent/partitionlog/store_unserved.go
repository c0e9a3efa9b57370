package partitionlog

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/naradctl/naradctl-plane/internal/cluster"
	"github.com/naradctl/naradctl-plane/internal/extension"
	"github.com/naradctl/naradctl-plane/internal/host/resync"
	"github.com/naradctl/naradctl-plane/transfer/store"
)

var _ extension.LogKeeper = (*Store)(nil)

// ScanCopy implements extension.LogKeeper. It omits placeholders, and the records that the copy had expired itself.
func (s *Store) ScanCopy(
	ctx context.Context, p cluster.PartitionID, id store.Identity, records cluster.OffsetRange,
	fn func(store.Record) error,
) error {
	inRange := func(r store.Record) error {
		if r.Offset < records.From || r.Offset >= records.To || IsPlaceholder(r) {
			return nil
		}
		return fn(r)
	}
	return s.withClosedCopy(p, id, func(c closedCopy) error {
		if st, err := readState(s.reads, c.dir); err == nil {
			records.From = max(records.From, st.LogStart)
			if err := c.checkComplete(s.fs, st); err != nil {
				return err
			}
		}
		for _, x := range c.segments {
			if x.end <= records.From || x.base >= records.To {
				continue
			}
			if _, err := (surveyor{fs: s.reads, pace: s.opts.Pacer.Wait, onRecord: inRange}).run(ctx, x); err != nil {
				return err
			}
		}
		return nil
	})
}

// Expired implements extension.LogKeeper.
func (s *Store) Expired(recordTime int64, age time.Duration) bool {
	return s.opts.Clock().Sub(time.UnixMilli(recordTime)) >= age
}

// QuarantineStaged implements extension.LogKeeper.
func (s *Store) QuarantineStaged(ctx context.Context, p cluster.PartitionID, move cluster.MoveID, running bool) error {
	ps := s.locked(p)
	defer ps.opMu.Unlock()
	m := ps.view.staged[move]
	if m == nil {
		return nil
	}
	if ps.isStaging(move) {
		return cluster.Errorf(cluster.ReasonBlocked, "partition %s: the staging of move %d is in use", p, move)
	}
	dir := s.stagingDir(p, move)
	if err := s.syncSegments(ctx, dir); err != nil {
		return fmt.Errorf("sync the staged copy of partition %s: %w", p, err)
	}
	id := store.Identity(move)
	for running && id == store.Identity(move) || ps.view.quarantined[id] != nil ||
		ps.view.active != nil && ps.view.active.identity == id {
		// Search downwards, because a higher identity could collide with the ID of a later move.
		id--
	}
	moved, err := s.move(dir, s.quarantineDir(p, id))
	if moved {
		retained := &copyMeta{identity: id}
		retained.bytes.Store(m.bytes.Load())
		ps.view.Lock()
		defer ps.view.Unlock()
		ps.view.quarantined[id] = retained
		delete(ps.view.staged, move)
	}
	if err != nil {
		return fmt.Errorf("quarantine the staged copy of partition %s: %w", p, err)
	}
	return nil
}

// syncSegments makes the staged segments in dir durable as they are. Unlike Stage, it cuts none at a damaged frame.
func (s *Store) syncSegments(ctx context.Context, dir string) error {
	files, _, err := readDir(s.fs, dir)
	if err != nil {
		return err
	}
	synced := s.syncedSizes(dir)
	for _, f := range files {
		if from := synced[f.base]; from < f.size {
			if err := errors.Join(ctx.Err(), resync.Path(s.fs, s.fs.PathJoin(dir, f.name), from, f.size)); err != nil {
				return err
			}
		}
	}
	return syncDir(s.fs, dir)
}
