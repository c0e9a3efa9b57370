package directory

import (
	"errors"
	"sync"
	"sync/atomic"
)

// writebackFiles is the number of new small files after which their writeback is started.
const writebackFiles = 1024

// writeback syncs a staged copy's small files while later ones arrive, so that Flush has little left to wait for. Only
// Flush proves durability, so Flush syncs the files again.
type writeback struct {
	pending atomic.Int64
	// running is held during a sync, and guards err.
	running sync.Mutex
	// err is the first failure since the last wait. The kernel may report it only once.
	err error
}

// created counts a new file, and calls syncFS in the background if that is due and no call is running.
func (w *writeback) created(syncFS func() error) {
	if w.pending.Add(1) < writebackFiles || !w.running.TryLock() {
		return
	}
	w.pending.Store(0)
	go func() {
		defer w.running.Unlock()
		if err := syncFS(); w.err == nil && !errors.Is(err, errors.ErrUnsupported) {
			w.err = err
		}
	}()
}

// wait returns when no sync is running. After an error, any unsynced file may have lost writes.
func (w *writeback) wait() error {
	w.running.Lock()
	defer w.running.Unlock()
	err := w.err
	w.err = nil
	w.pending.Store(0)
	return err
}
