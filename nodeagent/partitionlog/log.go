package partitionlog

import (
	"sync"
	"sync/atomic"
	"time"

	"github.com/naradctl/naradctl-plane/internal/cluster"
	"github.com/naradctl/naradctl-plane/transfer/store"
)

// Log is an open partition, and is safe for concurrent use. A Log is closed by Store.Close, and by any operation that
// moves or deletes the copy. The methods of a closed Log fail with NOT_OWNER. Reopening the copy creates a new Log.
type Log struct {
	store    *Store
	p        cluster.PartitionID
	dir      string
	copyID   store.Identity
	outbound *atomic.Bool

	// write is the write lock, a one-slot semaphore that guards changes to the segment files. Closing the log takes it
	// permanently and closes ended.
	write, ended chan struct{}
	// active and expired are guarded by the write lock.
	active  activeFile
	expired expiredFiles

	queue appendQueue
	view  logView
	saver stateSaver

	// failing means that an I/O error is reported for the log.
	failing   atomic.Bool
	monitored monitorState
	// saveFailed means that the last write of the state file failed. A freeze reads it without waiting for the saver.
	saveFailed atomic.Bool
}

// logView is the in-memory state of a log that readers see and that the state file stores.
type logView struct {
	sync.RWMutex
	segs     []*segment // sorted by base offset; the last is active
	logStart cluster.Offset
	hwm, leo cluster.Offset
	// hidden means that there may be a hidden tail, so the state file must record the HWM.
	hidden bool
	epoch  cluster.Epoch
	groupTable
	// written is the Options.Uptime at which the latest save began.
	written   time.Duration
	retention time.Duration
	changed   chan struct{} // nil if there are no waiters
	ended     bool
	seq       uint64 // counts changes to the state that the state file stores
	// structuralSeq is the latest change that recovery depends on. That is every change except those to group
	// positions and to the active segment's size.
	structuralSeq uint64
	// modified points to the partition's logModified. It may be nil.
	modified *atomic.Bool
}

// Unlock releases the write lock and invalidates the partition's cached size, so that no writer can forget to.
func (v *logView) Unlock() {
	if v.modified != nil {
		v.modified.Store(true)
	}
	v.RWMutex.Unlock()
}

// stateSaver serializes the writes of a log's state file, and tracks what is durable.
type stateSaver struct {
	sync.Mutex
	file  stateFile
	seq   uint64     // the latest durable change
	floor durableEnd // the floor recorded in the durable state
	ended bool       // the log is closed, and its directory may now belong to another copy
}

// HWM returns the high watermark: the first offset that consumers may not see yet.
func (l *Log) HWM() cluster.Offset {
	l.view.RLock()
	defer l.view.RUnlock()
	return l.view.hwm
}

// LEO returns the log end offset: the offset after the last synced record.
func (l *Log) LEO() cluster.Offset {
	l.view.RLock()
	defer l.view.RUnlock()
	return l.view.leo
}

// LogStart returns the first offset that retention has not deleted.
func (l *Log) LogStart() cluster.Offset {
	l.view.RLock()
	defer l.view.RUnlock()
	return l.view.logStart
}

// Epoch returns the assignment's epoch that the copy was opened with.
func (l *Log) Epoch() cluster.Epoch {
	l.view.RLock()
	defer l.view.RUnlock()
	return l.view.epoch
}

func (l *Log) setEpoch(e cluster.Epoch) {
	l.view.Lock()
	defer l.view.Unlock()
	l.view.epoch = max(l.view.epoch, e) // a delayed Open may carry an older epoch
}

// Size returns the synced bytes of all segments.
func (l *Log) Size() cluster.Bytes {
	l.view.RLock()
	defer l.view.RUnlock()
	var n int64
	for _, g := range l.view.segs {
		n += g.size
	}
	return cluster.Bytes(n)
}

// Changed returns a channel that is closed when the HWM next advances or the log closes. Call it before reading the
// HWM, so that no change is missed.
func (l *Log) Changed() <-chan struct{} {
	l.view.Lock()
	defer l.view.Unlock()
	if l.view.changed == nil {
		l.view.changed = make(chan struct{})
		if l.view.ended {
			close(l.view.changed)
		}
	}
	return l.view.changed
}

// wake notifies the callers of Changed. The caller holds the view lock for writing.
func (l *Log) wake() {
	if l.view.changed != nil && !l.view.ended {
		close(l.view.changed)
		l.view.changed = nil
	}
}

// Frozen returns the current freeze token, or nil if the log is not frozen.
func (l *Log) Frozen() *store.FreezeToken {
	l.queue.Lock()
	defer l.queue.Unlock()
	if l.queue.frozen == nil {
		return nil
	}
	t := *l.queue.frozen
	return &t
}

// usable returns an error if the log is closed or damaged.
func (l *Log) usable() error {
	l.queue.Lock()
	defer l.queue.Unlock()
	return l.usableLocked()
}

func (l *Log) usableLocked() error {
	if l.queue.closed {
		return notOwner(l.p)
	}
	if l.queue.damage != nil {
		return l.queue.damage
	}
	return nil
}

// checkOpen returns NOT_OWNER if the log is closed. Reads and consumer groups also work on a damaged log.
func (l *Log) checkOpen() error {
	l.queue.Lock()
	defer l.queue.Unlock()
	if l.queue.closed {
		return notOwner(l.p)
	}
	return nil
}

// lock acquires the write lock, or returns NOT_OWNER if the log is closed. The caller releases it by receiving from
// l.write.
func (l *Log) lock() error {
	select {
	case l.write <- struct{}{}:
		return nil
	case <-l.ended:
		return notOwner(l.p)
	}
}

// close fails queued appends, waits for the append in progress and saves the final state.
func (l *Log) close() error {
	l.queue.Lock()
	l.queue.closed = true
	reqs := l.queue.drainLocked()
	l.store.problems.Clear(l.p)
	l.queue.Unlock()
	finish(reqs, 0, notOwner(l.p))
	l.write <- struct{}{} // never released, so nothing is written after this
	close(l.ended)
	err := l.active.close()
	if l.active.staysOpen {
		<-l.store.files.idle
	}
	l.view.Lock()
	l.wake()
	l.view.ended = true
	l.view.Unlock()
	// Raise the floor to the end of the log and mark the state as durable, so that the next open needs no syncs.
	// Recovery works without either, so errors are ignored.
	if !l.active.tailLeft && !l.saved() {
		_ = l.save(l.changedSize())
	}
	l.saver.Lock()
	l.view.RLock()
	if l.saver.seq >= l.view.seq {
		l.saver.file.repeat(l.stateLocked())
	}
	l.view.RUnlock()
	l.saver.ended = true
	l.saver.Unlock()
	return err
}

// changedState runs fn under the view lock as a structural change, and returns the sequence number to pass to save.
func (l *Log) changedState(fn func()) uint64 {
	l.view.Lock()
	defer l.view.Unlock()
	fn()
	l.view.seq++
	l.view.structuralSeq = l.view.seq
	return l.view.seq
}

// changedSize is like changedState for a change that recovery can derive from the files, such as the active segment's
// size.
func (l *Log) changedSize() uint64 {
	l.view.Lock()
	defer l.view.Unlock()
	l.view.seq++
	return l.view.seq
}

// save makes the change seq durable, along with all other changes so far. Concurrent callers share writes: a caller
// that waited for the saver lock either finds its change saved, or saves everything that has changed since.
func (l *Log) save(seq uint64) error {
	l.saver.Lock()
	defer l.saver.Unlock()
	if l.saver.seq >= seq {
		return nil
	}
	if l.saver.ended {
		return notOwner(l.p)
	}
	l.view.Lock()
	l.view.written = l.store.opts.Uptime()
	l.view.Unlock()
	l.view.RLock()
	st, now, write := l.stateLocked(), l.view.seq, l.saver.file.update
	if l.saver.seq < l.view.structuralSeq {
		write = l.saver.file.replace
	}
	l.view.RUnlock()
	err := write(st)
	l.saveFailed.Store(err != nil)
	if err != nil {
		return err
	}
	l.saver.seq, l.saver.floor = now, floorOf(st)
	return nil
}

// durableEnd identifies the last segment that a state lists, and the length up to which it is known to be durable.
type durableEnd struct {
	base cluster.Offset
	size int64
}

func floorOf(st *state) durableEnd {
	if n := len(st.Segments); n > 0 {
		return durableEnd{st.Segments[n-1].Base, st.Segments[n-1].Size}
	}
	return durableEnd{}
}

// saved reports whether the durable state is up to date.
func (l *Log) saved() bool {
	l.saver.Lock()
	defer l.saver.Unlock()
	l.view.RLock()
	defer l.view.RUnlock()
	return l.saver.seq >= l.view.seq && l.saver.floor == floorOf(l.stateLocked())
}

func (l *Log) stateLocked() *state {
	st := &state{Identity: l.copyID, LogStart: l.view.logStart, Hidden: l.view.hidden, HWM: l.view.hwm}
	st.Segments = make([]segmentState, len(l.view.segs))
	for i, g := range l.view.segs {
		// Recovery reads every segment that is not listed as sealed, so known damage survives a restart.
		// A foreign file is only recognized by what is listed for a sealed one.
		sealed := g.sealed && (g.survey == nil || g.survey.foreign)
		st.Segments[i] = segmentState{Base: g.base, Cut: g.cut, Sealed: sealed, Size: g.size, LastTime: g.last}
	}
	st.Groups, st.Progress = l.groupsLocked(l.view.written)
	return st
}
