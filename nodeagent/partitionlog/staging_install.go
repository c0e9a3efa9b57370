package partitionlog

import (
	"errors"
	"fmt"

	"github.com/naradctl/naradctl-plane/internal/cluster"
	"github.com/naradctl/naradctl-plane/transfer/store"
)

// Install implements store.Staging. After an error, the caller may retry it or call Store.Rollback.
func (st *staging) Install(pending store.Pending) error {
	s, ps, p := st.s, st.ps, st.ps.p
	ps.opMu.Lock()
	defer ps.opMu.Unlock()
	to := s.activeDir(p)
	if st.installed && !st.closed {
		if m := ps.view.active; m == nil || m.identity != store.Identity(st.move) {
			return cluster.Errorf(cluster.ReasonBug, "partition %s: the copy of move %d was rolled back", p, st.move)
		}
		if err := s.syncParents(to, st.dir); err != nil {
			return fmt.Errorf("install partition %s: %w", p, err)
		}
		st.closed = true
		repeatState(s.fs, to, st.mu.final.state)
		return nil
	}
	if err := st.usable(); err != nil {
		return err
	}
	st.mu.Lock()
	final := st.mu.final
	st.mu.Unlock()
	if final == nil {
		return cluster.Errorf(cluster.ReasonBug, "partition %s: the copy of move %d is not final", p, st.move)
	}
	if pending.MoveID != st.move {
		return cluster.Invalid("pending", "names move %d, the copy is of move %d", pending.MoveID, st.move)
	}
	if m := ps.view.active; m != nil {
		return occupied(p, m)
	}
	if err := st.prepareInstall(pending, final.state, to); err != nil {
		return fmt.Errorf("install partition %s: %w", p, err)
	}
	moved, err := s.rename(st.dir, to)
	if err == nil && st.entriesDurable() {
		// The old parent needs a sync only if the staging directory was ever durable there. Otherwise a power failure
		// cannot bring it back.
		err = s.syncParents(st.dir)
	}
	if moved {
		m := &copyMeta{identity: store.Identity(st.move), pending: &pending}
		m.bytes.Store(st.meta.bytes.Load())
		ps.finalized = final
		ps.view.Lock()
		ps.view.active = m
		ps.reached.rolledBack = false // the rollback applied to an earlier copy
		delete(ps.view.staged, st.move)
		delete(ps.view.staging, st.move)
		ps.view.Unlock()
		st.installed, st.closed = true, err == nil
	}
	if err != nil {
		return fmt.Errorf("install partition %s: %w", p, err)
	}
	repeatState(s.fs, to, final.state)
	return nil
}

// prepareInstall clears the active directory to, and durably writes the pending marker and the state file into the
// staging directory.
func (st *staging) prepareInstall(pending store.Pending, final *state, to string) error {
	fs := st.s.fs
	if err := st.closeFiles(); err != nil {
		return err
	}
	if err := removeIncomplete(fs, to); err != nil {
		return err
	}
	// Stage removed older markers, so only an earlier call of Install can have left one.
	if st.marked != nil {
		if err := removePending(fs, st.dir, *st.marked); err != nil {
			return err
		}
	}
	st.marked = &pending
	f, err := st.s.gate().Create(fs.PathJoin(st.dir, pendingName(pending)), pendingMarker)
	if err != nil {
		return err
	}
	// The state file and marker must be durable before the rename, because an active copy without a marker is served.
	// Syncing the file first usually commits the directory entries too, which makes the second sync cheap. Every
	// attempt rewrites the file, because retrying a failed fsync writes nothing.
	if err := errors.Join(f.Close(), writeSynced(fs, st.statePath(), final.encode())); err != nil {
		return err
	}
	return syncDir(fs, st.dir)
}
