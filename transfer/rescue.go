package transfer

import (
	"context"
	"fmt"

	"connectrpc.com/connect/v2"
	"go.uber.org/zap"

	"github.com/naradctl/naradctl-plane/internal/cluster"
	nodev1 "github.com/naradctl/naradctl-plane/proto/naradnode/v1"
	"github.com/naradctl/naradctl-plane/transfer/store"
)

// The frozen source of a store.Volatile holds its latest writes only in memory. Invariant I9: from the request for the
// freeze on, the standby is guarded, and is deleted only on the source's word that it still has those writes. For
// another attempt that word is an offer without blockers. After the move it is the answer to GetFreezeResult.

// guardPrefix keys the journal entry of a guarded standby. Only its existence matters.
const guardPrefix = "guard/"

// volatileStore returns nil unless the partition's source is frozen in memory.
func (r *run) volatileStore() store.Volatile {
	if st := r.rescuer(); st != nil && st.FreezesInMemory() {
		return st
	}
	return nil
}

func (r *run) guardKey() string { return journalKey(guardPrefix, r.p, r.move) }

func (r *run) guardStandby() error {
	if r.volatileStore() == nil {
		return nil
	}
	return r.m.cfg.Journal.Save(r.guardKey(), []byte{1})
}

func (r *run) unguardStandby() error {
	if r.volatileStore() == nil {
		return nil
	}
	return r.m.cfg.Journal.Delete(r.guardKey())
}

// rescueIfNeeded quarantines the guarded copy of an ended move unless its source has all writes. After a nil error,
// whatever is not quarantined may be deleted.
func (r *run) rescueIfNeeded(ctx context.Context) (needed bool, err error) {
	st := r.volatileStore()
	if st == nil {
		return false, nil
	}
	guards, err := r.m.cfg.Journal.Load(r.guardKey())
	if _, guarded := guards[r.guardKey()]; err != nil || !guarded {
		return false, err
	}
	reason, err := r.rescueReason(ctx)
	if err != nil || reason == "" {
		return false, err
	}
	if err := st.Rescue(r.p, r.move, reason); err != nil {
		return true, fmt.Errorf("keep the copy, because %s: %w", reason, err)
	}
	r.log.Error("the source may have lost writes, so the move's copy is not deleted", zap.String("reason", reason))
	return true, nil
}

// rescueReason returns why a guarded copy must be kept, or "" if it is redundant.
func (r *run) rescueReason(ctx context.Context) (string, error) {
	req := &nodev1.GetFreezeResultRequest{Move: moveRef(r.p, r.move)}
	res, askErr := askSource(ctx, r, defaultCallTimeout, peer.GetFreezeResult, req)
	switch {
	case askErr == nil && res.GetLostWrites():
		return fmt.Sprintf("the server on %s exited during the freeze of move %d, or restarted from older files",
			r.sourceID, r.move), nil
	case askErr == nil, connect.CodeOf(askErr) == connect.CodeUnimplemented:
		return "", nil // an older release syncs its source before the freeze
	}
	v, err := r.m.cfg.readMove(ctx, r.p, r.move)
	if err != nil {
		return "", err
	}
	// Deleting the topic is no evidence: that keeps adopted data, and this may be its last copy.
	a := v.Assignment
	disowned := a == nil || a.Owner != r.sourceID || a.Fresh > uint64(r.move)
	if disowned || cluster.ReasonOf(askErr) == cluster.ReasonNotFound {
		return fmt.Sprintf("%s cannot confirm that it kept its writes through the freeze of move %d",
			r.sourceID, r.move), nil
	}
	return "", fmt.Errorf("the copy is kept until %s confirms that it has all writes: %w", r.sourceID, askErr)
}
