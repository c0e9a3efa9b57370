package etcdraft

import (
	"errors"
	"fmt"
	"os"
	"syscall"
	"time"

	"go.etcd.io/etcd/client/pkg/v3/fileutil"
	"go.etcd.io/etcd/server/v3/storage/wal"
	"go.uber.org/zap"

	"github.com/naradctl/naradctl-plane/consensus"
	"github.com/naradctl/naradctl-plane/internal/backoff"
)

// diskFullRetry is the interval between retries of a write that failed with ENOSPC.
const diskFullRetry = time.Second

// reopener is an optional interface of a LogStore that can recover from a failed write.
type reopener interface{ reopen() error }

var _ reopener = (*walLog)(nil)

// write runs fn, a log write, and retries it while the disk is full. The member acknowledges nothing meanwhile, and
// recovers without a restart.
func (b *Backend) write(fn func() error) error {
	err := fn()
	log, ok := b.driver.log.(reopener)
	if !ok || !errors.Is(err, syscall.ENOSPC) {
		return err
	}
	b.log.Error("cannot write the log; waiting for free disk space", zap.Error(err))
	for errors.Is(err, syscall.ENOSPC) {
		if !backoff.Sleep(b.Stopping, diskFullRetry) {
			return consensus.ErrStopped
		}
		if err = log.reopen(); err == nil {
			err = fn()
		}
	}
	if err == nil {
		b.log.Info("log writes have resumed")
	}
	return err
}

// reopen makes the log usable after a failed write. The next write starts at the same entry and overwrites any partial
// data, none of which was acknowledged. reopen changes nothing unless there is space for another log file.
func (l *walLog) reopen() error {
	if err := l.probe(); err != nil {
		return err
	}
	if l.w != nil {
		if err := l.w.Close(); err != nil {
			return fmt.Errorf("close the log: %w", err)
		}
		l.w = nil
	}
	_, fresh, err := openWALLog(l.dir, l.SnapshotMeta().GetIndex(), l.log)
	if err != nil {
		return fmt.Errorf("reopen the log: %w", err)
	}
	l.w = fresh.w
	return nil
}

// probe checks, with a temporary file, that there is enough space to open the log and truncate a failed write.
func (l *walLog) probe() (err error) {
	f, err := os.CreateTemp(l.dir, "room-*.tmp")
	if err != nil {
		return fmt.Errorf("check free space: %w", err)
	}
	defer func() { err = errors.Join(err, f.Close(), os.Remove(f.Name())) }()
	if err := fileutil.Preallocate(f, 2*wal.SegmentSizeBytes, true); err != nil {
		return fmt.Errorf("check free space: %w", err)
	}
	return nil
}
