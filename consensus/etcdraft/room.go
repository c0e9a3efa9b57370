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

// roomRetry is how often a write that met a full disk is tried again.
const roomRetry = time.Second

// reopener is a LogStore that can go on after a write that failed.
type reopener interface{ reopen() error }

// write runs a write of the log. On a full disk it waits for room and writes again: until then this member acknowledges
// nothing, like one that is away, and it needs no restart to come back.
func (b *Backend) write(fn func() error) error {
	err := fn()
	log, ok := b.driver.log.(reopener)
	if !ok || !errors.Is(err, syscall.ENOSPC) {
		return err
	}
	b.log.Error("cannot write the log; waiting for free disk space", zap.Error(err))
	for errors.Is(err, syscall.ENOSPC) {
		if !backoff.Sleep(b.Stopping, roomRetry) {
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

// reopen makes the log usable after a write that failed. What that write left is replaced by the next one, which begins
// at the same entry: nothing of it was acknowledged. It changes nothing while there is no room for another file of the
// log.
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

// probe allocates what opening the log does, and gives it back. A failed write is cut off at the opening, which needs
// room, too.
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
