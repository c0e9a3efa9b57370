package partitionlog

import (
	"errors"
	"fmt"
	"time"

	"github.com/naradctl/naradctl-plane/internal/backoff"
)

// retentionLoop enforces retention periodically, and promptly after a change so that a full disk recovers quickly.
func (s *Store) retentionLoop() {
	for {
		select {
		case <-s.life.Done():
			return
		case <-time.After(s.opts.RetentionInterval):
		case <-s.retentionChanged:
			// One update changes many logs; handle them in one pass.
			if !backoff.Sleep(s.life, time.Second) {
				return
			}
		}
		_ = s.EnforceRetention() // the next append reports the same error to its caller
	}
}

// EnforceRetention deletes the expired segments and the expired consumer groups of every open log.
func (s *Store) EnforceRetention() error {
	var errs []error
	for _, ps := range s.allStates() {
		if l := ps.open(); l != nil {
			errs = append(errs, l.enforceRetention(), l.expireGroups(s.opts.ExpireGroups))
		}
	}
	return errors.Join(errs...)
}

// enforceRetention uses record times, not file times, so a move does not extend the retention. It does nothing during a
// freeze, because the final manifest must not change.
func (l *Log) enforceRetention() error {
	l.view.RLock()
	keep := l.view.retention
	l.view.RUnlock()
	if keep <= 0 {
		return nil
	}
	oldest := l.store.opts.Clock().Add(-keep).UnixMilli()
	if may := l.store.opts.MayExpire; may != nil && !may() {
		return nil
	}
	return l.maintain(func() error { return l.expireRecords(oldest) })
}

// expireRecords deletes the segments whose records are all older than oldest. The write lock is held.
func (l *Log) expireRecords(oldest int64) error {
	defer l.active.release(l.store.files)
	l.dropObsoleteHolds()
	// Delete sealed segments first, because sealing the active one can fail on a full disk.
	if err := l.deleteExpired(oldest); err != nil || len(l.view.segs) == 0 {
		return err
	}
	// An idle active segment is sealed once all of it has expired, or its records would outlive the retention.
	if g := l.view.segs[len(l.view.segs)-1]; g.size == 0 || g.last >= oldest || l.view.hidden || l.active.tailLeft {
		return nil
	}
	if err := l.roll(); err != nil {
		return fmt.Errorf("retention of partition %s: %w", l.p, err)
	}
	return l.deleteExpired(oldest)
}

// expiredFiles holds the segments before the log start whose files still exist.
type expiredFiles struct {
	segs []*segment
	// seq is the state change that must be durable before they are deleted.
	seq uint64
}

// deleteExpired deletes the sealed segments that are older than oldest, and any that an earlier call failed to delete.
// The write lock is held.
func (l *Log) deleteExpired(oldest int64) error {
	segs := l.view.segs
	if drop := l.droppable(segs, expiredSegments(segs, oldest, l.retentionLimit(oldest))); drop > 0 {
		l.expired.segs = append(l.expired.segs, segs[:drop]...)
		l.expired.seq = l.changedState(func() {
			l.expireGapsLocked(segs[drop].base)
			l.view.logStart = segs[drop].base
			l.view.segs = append([]*segment(nil), segs[drop:]...)
		})
	}
	if len(l.expired.segs) == 0 {
		return nil
	}
	// Save the log start before deleting files. After a crash in between, recovery finishes the deletion; the opposite
	// order would leave a log whose beginning is missing.
	if err := l.save(l.expired.seq); err != nil {
		return fmt.Errorf("retention of partition %s: %w", l.p, err)
	}
	for _, g := range l.expired.segs {
		if _, err := l.store.discard(l.path(g.name), belowLogStart); err != nil && !notExist(err) {
			return fmt.Errorf("retention of partition %s: %w", l.p, err)
		}
	}
	l.expired.segs = nil
	return syncDir(l.store.fs, l.dir)
}
