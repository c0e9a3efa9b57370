package partitionlog

import (
	"sync"
	"sync/atomic"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/naradctl/naradctl-plane/internal/cluster"
	"github.com/naradctl/naradctl-plane/transfer/store"
)

// Log is an open partition. It is safe for concurrent use and ends with Store.Close or whatever takes the
// copy away; then its methods that can fail say NOT_OWNER. Opening the copy again makes another Log.
type Log struct {
	store    *Store
	p        cluster.PartitionID
	dir      string
	copyID   store.Identity
	outbound *atomic.Bool

	// write is the write lock: who has put a value in may change files. When the log has ended nobody gets it any more,
	// and ended is closed.
	write, ended chan struct{}
	// Under the write lock: the active segment's file (nil until it is needed), whether its directory
	// entry is durable yet, whether bytes beyond its size may be on disk, and the state change that must
	// be durable before they are cut off.
	file     vfs.File
	newFile  bool
	tailLeft bool
	cutSeq   uint64
	// keepsFile means that the log holds a token of descriptors.idle. It is guarded by the write lock.
	keepsFile bool
	// expired holds the segments before the log start whose files still exist, and expiredSeq the state change that
	// must be durable before they are deleted. Both are guarded by the write lock.
	expired    []*segment
	expiredSeq uint64

	// failing means that an I/O error is reported for the log.
	failing atomic.Bool
	// monitored belongs to the monitor's goroutine.
	monitored struct {
		movingSince time.Time
		verified    bool
	}

	queue struct {
		sync.Mutex
		reqs   []*appendReq
		bytes  int
		frozen *store.FreezeToken
		closed bool
		damage *cluster.Error
		// filling refuses what does not come from the follower that fills the log.
		filling bool
	}

	view struct {
		sync.RWMutex
		segs     []*segment // by base; the last is active
		logStart cluster.Offset
		hwm, leo cluster.Offset
		// hidden says that the state file is to hold the HWM.
		hidden bool
		epoch  cluster.Epoch
		groups map[string]position
		// ranges counts the groups' ranges of what was acknowledged out of order.
		ranges int
		// written is when the newest state that was written was made, as Options.Uptime.
		written   time.Duration
		retention time.Duration
		changed   chan struct{} // nil when nobody waits
		ended     bool
		seq       uint64 // counts changes of what the state file holds
		// shape is the newest change of something that a restart can't do without, which is all but the groups'
		// positions and the active segment's size.
		shape uint64
	}

	saver struct {
		sync.Mutex
		file  stateFile
		seq   uint64 // the newest change that is durable
		floor floor  // what the durable state says of the end
		ended bool   // the directory may belong to another copy
	}
}

// HWM returns the high watermark: the first offset that consumers may not see yet.
func (l *Log) HWM() cluster.Offset {
	l.view.RLock()
	defer l.view.RUnlock()
	return l.view.hwm
}

// LEO returns the log end offset: what is synced ends below it.
func (l *Log) LEO() cluster.Offset {
	l.view.RLock()
	defer l.view.RUnlock()
	return l.view.leo
}

// LogStart returns the first offset that retention has left.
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
	l.view.epoch = max(l.view.epoch, e) // an opening that is repeated late is of an older one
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

// Changed returns a channel that is closed when the HWM next advances or the log closes. Take it before
// looking at the HWM.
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

// wake tells those who wait for a change. The view lock is held for writing.
func (l *Log) wake() {
	if l.view.changed != nil && !l.view.ended {
		close(l.view.changed)
		l.view.changed = nil
	}
}

// Frozen returns the present freeze token; nil when appends are accepted.
func (l *Log) Frozen() *store.FreezeToken {
	l.queue.Lock()
	defer l.queue.Unlock()
	if l.queue.frozen == nil {
		return nil
	}
	t := *l.queue.frozen
	return &t
}

// usable returns why the log can't be used: closed or damaged.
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

// lock takes the write lock, which the caller gives back; NOT_OWNER when the log has ended.
func (l *Log) lock() error {
	select {
	case l.write <- struct{}{}:
		return nil
	case <-l.ended:
		return notOwner(l.p)
	}
}

// close ends service and waits for the append in progress.
func (l *Log) close() error {
	l.queue.Lock()
	l.queue.closed = true
	reqs := l.refuseLocked()
	l.store.problems.Clear(l.p)
	l.queue.Unlock()
	finish(reqs, 0, notOwner(l.p))
	l.write <- struct{}{} // never given back: nothing is written after this
	close(l.ended)
	var err error
	if l.file != nil {
		err = l.file.Close()
		l.file = nil
	}
	if l.keepsFile {
		<-l.store.files.idle
	}
	l.view.Lock()
	l.wake()
	l.view.ended = true
	l.view.Unlock()
	// A floor at the end, and a state that is known to be durable, spare the next opening its syncs. Without them the
	// log is recovered all the same, so a failure is not the caller's business.
	if !l.tailLeft && !l.saved() {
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

// changedState runs fn under the view lock and returns the number of that change, for save.
func (l *Log) changedState(fn func()) uint64 {
	l.view.Lock()
	defer l.view.Unlock()
	fn()
	l.view.seq++
	l.view.shape = l.view.seq
	return l.view.seq
}

// changedSize is changedState for what a restart finds out by itself.
func (l *Log) changedSize() uint64 {
	l.view.Lock()
	defer l.view.Unlock()
	l.view.seq++
	return l.view.seq
}

// save makes a change durable, together with all others up to now: who waits for the saver while it
// writes finds its change written, or writes all that came since.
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
	if l.saver.seq < l.view.shape {
		write = l.saver.file.replace
	}
	l.view.RUnlock()
	if err := write(st); err != nil {
		return err
	}
	l.saver.seq, l.saver.floor = now, floorOf(st)
	return nil
}

// floor is the last segment that a state lists, and how much of it is durable.
type floor struct {
	base cluster.Offset
	size int64
}

func floorOf(st *state) floor {
	if n := len(st.Segments); n > 0 {
		return floor{st.Segments[n-1].Base, st.Segments[n-1].Size}
	}
	return floor{}
}

// saved says that the durable state has everything already.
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
