package partitionlog

import (
	"fmt"

	"github.com/naradctl/naradctl-plane/internal/cluster"
	"github.com/naradctl/naradctl-plane/transfer/store"
)

// Missing reports whether the store has no active copy of p, and describes that as damage. It is damage only if this
// node is known to have opened the partition.
func (s *Store) Missing(p cluster.PartitionID) (Damage, bool) {
	copies, _ := s.CopiesOf(p)
	d := Damage{File: s.activeDir(p), Cause: "all files are missing"}
	return d, len(copies) == 0 || copies[0].Place != store.Active
}

// Recreate replaces a log whose files are all missing with an empty one, which a follower can then fill. history must
// be a current revision. Invariants I1, I9: the caller has confirmed by a linearizable read that this node is the
// owner, and an operator accepts the loss.
func (s *Store) Recreate(p cluster.PartitionID, history uint64, o RepairOptions) (Repaired, error) {
	ps := s.locked(p)
	defer ps.opMu.Unlock()
	d, missing := s.Missing(p)
	if !missing {
		return Repaired{}, notOwner(p)
	}
	if err := s.opts.BeforeCopy(); err != nil {
		return Repaired{}, err
	}
	id, err := ps.replacementIdentity(o)
	if err != nil {
		return Repaired{}, err
	}
	// The old log's end is unknown. The current time in microseconds is higher, even if the log was recreated before.
	start := cluster.Offset(s.opts.RecordClock().UnixMicro())
	result := Repaired{Damage: []Damage{d}, Lost: cluster.OffsetRanges{{To: start}}, Estimated: true, StateLost: true}
	if o.DryRun {
		return result, nil
	}
	if !o.AcceptStateLoss || !o.AcceptLoss.Has(0) {
		return Repaired{}, cluster.Errorf(cluster.ReasonBlocked,
			"all records are missing and their loss was not accepted; nothing was changed")
	}
	dir := s.activeDir(p)
	files, _, err := readDir(s.fs, dir)
	if len(files) > 0 {
		return Repaired{}, cluster.Errorf(cluster.ReasonBlocked, "%s has files again: restart the agent to load them",
			dir)
	}
	if err == nil {
		err = s.remakeDir(dir)
	}
	if err == nil {
		st := &state{Identity: id, LogStart: start, Groups: addDivergence(nil, divergence{history: history})}
		err = writeState(s.fs, dir, st.encode())
	}
	if err != nil {
		return Repaired{}, fmt.Errorf("recreate partition %s: %w", p, err)
	}
	ps.view.Lock()
	defer ps.view.Unlock()
	ps.view.active = &copyMeta{identity: id}
	return result, nil
}

// replacementIdentity returns an identity for an active copy that has lost its own. It is older than any future move
// and differs from those of the other copies. opMu is held.
func (ps *partitionState) replacementIdentity(o RepairOptions) (store.Identity, error) {
	if ps.outbound.Load() && !o.MovesEnded {
		// Invariant I7: the move's marker fences the copy by the identity that was lost.
		return 0, cluster.Errorf(cluster.ReasonBlocked, "the state file cannot be rebuilt during a move").
			WithRemedy(cluster.CancelMove)
	}
	id := store.Identity(ps.p.Topic)
	for ps.view.quarantined[id] != nil || ps.view.staged[cluster.MoveID(id)] != nil {
		id--
	}
	return id, nil
}
