package transfer

import (
	"context"
	"errors"
	"fmt"

	"connectrpc.com/connect/v2"
	"go.uber.org/zap"

	"github.com/naradctl/naradctl-plane/internal/cluster"
	nodev1 "github.com/naradctl/naradctl-plane/proto/naradnode/v1"
	"github.com/naradctl/naradctl-plane/transfer/store"
)

// A service's staged copy is never promoted without its source, but is the last copy if that host or its data disk is
// lost. Invariant I9: once everything has been copied, it is deleted only on evidence that the source still serves the
// original. The controllers' view is none: they declare a host dead late, and show a replacement as a healthy owner.

// copiedPrefix keys the journal entry of a move that has copied everything once.
const copiedPrefix = "copied/"

// The values of that entry. It records the data's origin, which the view forgets when the topic is deleted.
const (
	copiedCreated = "\x01"
	copiedAdopted = "\x02"
)

func (r *run) copiedKey() string { return journalKey(copiedPrefix, r.p, r.move) }

// rescuer returns nil unless the partition's store can keep the copy of an ended move.
func (r *run) rescuer() store.Volatile {
	if st, ok, _ := optional[store.Volatile](r.m.cfg.Store, r.p); ok {
		return st
	}
	return nil
}

// noteCopied records that the staged copy is worth keeping.
func (r *run) noteCopied() error {
	st := r.rescuer()
	if r.copied || st == nil {
		return nil
	}
	origin := copiedCreated
	if st.MayBeAdopted(r.p) {
		origin = copiedAdopted
	}
	err := r.m.cfg.Journal.Save(r.copiedKey(), []byte(origin))
	r.copied = err == nil
	return err
}

func (r *run) forgetCopied() error {
	if r.rescuer() == nil {
		return nil
	}
	return r.m.cfg.Journal.Delete(r.copiedKey())
}

// MayBeLast reports whether a copy is a staged one that is kept until its source is known to have the original.
func (m *Mover) MayBeLast(c store.Copy) bool {
	if c.Place != store.Staged {
		return false
	}
	key := journalKey(copiedPrefix, c.Partition, cluster.MoveID(c.Identity))
	entries, err := m.cfg.Journal.Load(key)
	_, copied := entries[key]
	return copied || err != nil
}

// keepIfLast quarantines the staged copy of an ended move if its source is lost. After a nil error, whatever is not
// quarantined may be deleted.
func (r *run) keepIfLast(ctx context.Context) error {
	st := r.rescuer()
	if st == nil {
		return nil
	}
	entries, err := r.m.cfg.Journal.Load(r.copiedKey())
	origin, copied := entries[r.copiedKey()]
	if err != nil || !copied {
		return err
	}
	if lost, err := r.sourceIsLost(ctx, string(origin) == copiedAdopted); err != nil || !lost {
		return err
	}
	reason := fmt.Sprintf("the original on %s was lost during move %d, whose copy is unverified", r.sourceID, r.move)
	if v, err := r.m.cfg.readMove(ctx, r.p, r.move); err == nil && v.Assignment == nil {
		reason = fmt.Sprintf("its topic was deleted, and %s cannot confirm that it has the original", r.sourceID)
	}
	if err := st.Rescue(r.p, r.move, reason); err != nil {
		return fmt.Errorf("keep the copy, because %s: %w", reason, err)
	}
	r.log.Error("the move's copy may be the last one, so it is not deleted", zap.String("reason", reason))
	return nil
}

// sourceIsLost reports whether the copy that the move read is gone, replaced or given up. It fails while that is
// undecided.
func (r *run) sourceIsLost(ctx context.Context, adopted bool) (bool, error) {
	req := &nodev1.GetFreezeResultRequest{Move: moveRef(r.p, r.move)}
	res, askErr := askSource(ctx, r, defaultCallTimeout, peer.GetFreezeResult, req)
	if askErr == nil || connect.CodeOf(askErr) == connect.CodeUnimplemented {
		return res.GetLostWrites(), nil
	}
	v, err := r.m.cfg.readMove(ctx, r.p, r.move)
	if err != nil {
		return false, err
	}
	switch a, answer := v.Assignment, cluster.ReasonOf(askErr); {
	case a == nil && answer == cluster.ReasonBlocked: // the source is still closing its copy
	case a == nil:
		// Deleting a topic keeps adopted data, and a source that no longer serves it cannot show that it is intact.
		return adopted || answer != cluster.ReasonNotFound, nil
	case a.Fresh > uint64(r.move):
		return true, nil // replaced or forgotten
	case a.Owner != r.sourceID, answer == cluster.ReasonNotFound: // later moves may have taken the original over
		return r.descendantIsLost(ctx, v, req)
	case answer == cluster.ReasonCorrupt && a.Target == r.m.cfg.ID:
		return true, nil // the next move to this node cannot begin before this one ends
	}
	return false, fmt.Errorf("the copy is kept until %s confirms that it has the original: %w", r.sourceID, askErr)
}

// descendantIsLost is sourceIsLost for an owner that no longer has the copy that the move read.
func (r *run) descendantIsLost(ctx context.Context, v MoveView, req *nodev1.GetFreezeResultRequest) (bool, error) {
	res, err := ask(ctx, &r.m.cfg.Node, r.connect(v.Owner.Address), defaultCallTimeout, peer.GetFreezeResult, req)
	if err == nil || connect.CodeOf(err) == connect.CodeUnimplemented {
		return res.GetLostWrites(), nil
	}
	refused := cluster.ReasonOf(err) == cluster.ReasonCorrupt
	if cluster.ReasonOf(err) == cluster.ReasonNotFound { // it has a later copy, or none
		if err = r.m.cfg.confirmOwner(ctx, v.Owner, r.p); err == nil {
			// A replacement confirms its copy too, so the controllers are asked last.
			v, err = r.m.cfg.readMove(ctx, r.p, r.move)
			return v.Assignment != nil && v.Assignment.Fresh > uint64(r.move), err
		}
		refused = !errors.Is(err, ErrOwnerUnreachable)
	}
	if refused && v.Assignment.Target == r.m.cfg.ID {
		return true, nil // the next move to this node cannot begin before this one ends
	}
	return false, fmt.Errorf("the copy is kept until %s confirms that it has the original: %w", v.Owner.ID, err)
}
