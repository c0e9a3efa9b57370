package partitionlog

import "github.com/cockroachdb/pebble/v2/vfs"

// activeFile is the write side of a log's active segment. It is guarded by the log's write lock.
type activeFile struct {
	// file is nil until an append needs it.
	file vfs.File
	// isNew means that the file's directory entry is not durable yet.
	isNew bool
	// staysOpen means that the log holds a token of descriptorPool.idle.
	staysOpen bool
	// tailLeft means that the file may hold bytes beyond the segment's size.
	tailLeft bool
	// cutSeq is the state change that must be durable before those bytes are cut off.
	cutSeq uint64
}

// close closes the file if it is open.
func (a *activeFile) close() error {
	if a.file == nil {
		return nil
	}
	err := a.file.Close()
	a.file = nil
	return err
}

// release closes the file unless the descriptor budget allows keeping it open. Opening it again costs far less than
// the sync of an append, so no recency is tracked.
func (a *activeFile) release(budget descriptorPool) {
	if a.file == nil || a.staysOpen {
		return
	}
	select {
	case budget.idle <- struct{}{}:
		a.staysOpen = true
	default:
		_ = a.close() // its content is synced, or will be cut
	}
}
