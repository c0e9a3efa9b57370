package partitionlog

import (
	"context"
	"errors"
	"syscall"

	"github.com/naradctl/naradctl-plane/internal/cluster"
	"github.com/naradctl/naradctl-plane/transfer/store"
)

// stateDamage reports whether the active copy's state file is missing or damaged.
func (s *Store) stateDamage(p cluster.PartitionID) (Damage, bool) {
	copies, _ := s.CopiesOf(p)
	if len(copies) == 0 || copies[0].Place != store.Active || copies[0].Open {
		return Damage{}, false
	}
	d := Damage{File: s.fs.PathJoin(s.activeDir(p), stateName), Cause: "the file is missing"}
	_, err := readState(s.reads, s.activeDir(p))
	if err != nil && !notExist(err) {
		d.Cause = err.Error()
	}
	return d, err != nil
}

// retryState reads a closed copy's state file again. If the file was unreadable at startup and no longer is, the copy
// can be opened, and retryState returns BLOCKED to report that. opMu is held.
func (s *Store) retryState(ctx context.Context, ps *partitionState) error {
	dir, old := s.activeDir(ps.p), ps.view.active
	s.reads.Retry(ctx, s.fs.PathJoin(dir, stateName))
	if err := ctx.Err(); err != nil || old == nil || old.unlisted || !errors.Is(old.damaged, syscall.EIO) {
		return err
	}
	m, _, err := s.meta(dir)
	if err != nil || m.damaged != nil {
		return err
	}
	ps.view.Lock()
	ps.view.active = m
	ps.view.Unlock()
	s.problems.Clear(ps.p)
	return cluster.Errorf(cluster.ReasonBlocked,
		"the state file is readable again, so the agent reopens the partition; repeat the command in a moment")
}

// rebuildState replaces an unreadable state file with one derived from the segments. The agent then opens the copy.
func (s *Store) rebuildState(ctx context.Context, ps *partitionState, o RepairOptions) (Repaired, error) {
	ps.opMu.Lock()
	defer ps.opMu.Unlock()
	if err := s.retryState(ctx, ps); err != nil {
		return Repaired{}, err
	}
	damage := s.closedDamage(ps)
	if len(damage) == 0 {
		return Repaired{}, notOwner(ps.p)
	}
	result := Repaired{Damage: damage, StateLost: true}
	for _, d := range damage {
		result.Lost = appendRanges(result.Lost, cluster.OffsetRange{From: d.From, To: d.To})
	}
	m, dir := ps.view.active, s.activeDir(ps.p)
	st := &state{Identity: m.identity}
	switch {
	case m.damaged == nil:
	case m.pending != nil:
		st.Identity = store.Identity(m.pending.MoveID)
	default:
		var err error
		if st.Identity, err = ps.replacementIdentity(o); err != nil {
			return Repaired{}, err
		}
	}
	if o.DryRun {
		return result, nil
	}
	if !o.AcceptStateLoss {
		return Repaired{}, cluster.Errorf(cluster.ReasonBlocked,
			"rebuilding the state file loses the consumer groups' positions, which was not accepted; "+
				"nothing was changed")
	}
	for _, lost := range result.Lost {
		if err := o.checkLoss(lost); err != nil {
			return Repaired{}, err
		}
	}
	files, _, err := readDir(s.fs, dir)
	if err != nil {
		return Repaired{}, err
	}
	if len(files) > 0 {
		st.LogStart = files[0].base
	}
	if err := s.keep(ps.p, stateName, &result); err != nil {
		return Repaired{}, err
	}
	if err := writeState(s.fs, dir, st.encode()); err != nil {
		return Repaired{}, err
	}
	rebuilt := &copyMeta{identity: st.Identity, pending: m.pending}
	rebuilt.bytes.Store(m.bytes.Load())
	ps.view.Lock()
	ps.view.active = rebuilt
	ps.view.Unlock()
	s.problems.Clear(ps.p)
	return result, nil
}

// missingEnd reports the records that the controllers know of and the segments lack. Without the state file, nothing
// else shows that the newest segments are gone. opMu is held.
func (s *Store) missingEnd(ps *partitionState) (Damage, bool) {
	dir := s.activeDir(ps.p)
	files, _, err := readDir(s.fs, dir)
	if err != nil || len(files) == 0 || ps.reached.hwm == 0 {
		return Damage{}, false
	}
	last := files[len(files)-1]
	x := extent{path: s.fs.PathJoin(dir, last.name), base: last.base, end: unknownEnd, size: last.size}
	found, err := surveyor{fs: s.reads}.run(context.Background(), x)
	if err != nil || len(found.damage) > 0 {
		return Damage{}, false // opening the log reports this error or damage
	}
	d := Damage{File: dir, Cause: "the end of the log is missing", From: found.next, To: ps.reached.hwm}
	return d, d.From < d.To
}

// closedDamage returns the damage of a copy without a readable state file. opMu is held.
func (s *Store) closedDamage(ps *partitionState) []Damage {
	d, damaged := s.stateDamage(ps.p)
	if !damaged || ps.view.active.unlisted {
		return nil
	}
	if end, missing := s.missingEnd(ps); missing {
		return []Damage{d, end}
	}
	return []Damage{d}
}
