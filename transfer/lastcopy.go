package transfer

import (
	"cmp"
	"context"
	"errors"
	"fmt"

	"connectrpc.com/connect/v2"
	"go.uber.org/zap"

	"github.com/naradctl/naradctl-plane/internal/cluster"
	"github.com/naradctl/naradctl-plane/internal/copies"
	nodev1 "github.com/naradctl/naradctl-plane/proto/naradnode/v1"
	"github.com/naradctl/naradctl-plane/transfer/store"
)

// A service's staged copy is never promoted without its source, but is the last copy if that host or its data disk is
// lost. This file journals when a copy becomes worth keeping, and gathers the answers that copies.Judge needs.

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

// guardPrefix keys the journal entry of a guarded standby. The frozen source of a store.Volatile holds its latest
// writes only in memory, so the standby is guarded from the request for the freeze until an offer without blockers.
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

// arrival describes the move for copies.Judge, from its journal entries.
func (r *run) arrival() (copies.Arrival, error) {
	m := copies.Arrival{Move: r.move, Source: r.sourceID}
	if r.rescuer() == nil {
		return m, nil
	}
	copied, err := r.m.cfg.Journal.Load(r.copiedKey())
	origin, complete := copied[r.copiedKey()]
	m.Complete, m.Adopted = complete, string(origin) == copiedAdopted
	if err != nil || r.volatileStore() == nil {
		return m, err
	}
	guards, err := r.m.cfg.Journal.Load(r.guardKey())
	_, m.Guarded = guards[r.guardKey()]
	return m, err
}

// keepIfLast quarantines the staged copy of an ended move if its source is lost. After a nil error, whatever is not
// quarantined may be deleted.
func (r *run) keepIfLast(ctx context.Context) error {
	m, err := r.arrival()
	if err != nil || !m.Complete && !m.Guarded {
		return err
	}
	_, err = r.inquire(ctx, copies.Facts{Self: r.m.cfg.ID, Copy: store.Copy{Place: store.Staged}, Arrival: m})
	return err
}

// inquire asks the nodes that copies.Judge names until it decides about the move's copy, and rescues the copy if
// necessary. It fails while the verdict is to wait.
func (r *run) inquire(ctx context.Context, f copies.Facts) (copies.Step, error) {
	req := &nodev1.GetFreezeResultRequest{Move: moveRef(r.p, r.move)}
	var v MoveView
	var askErr error
	for asked := r.sourceID; ; {
		var answer copies.Answer
		switch verdict := copies.Judge(f); verdict.Step {
		case copies.AskSource:
			var res *nodev1.GetFreezeResultResponse
			res, askErr = askSource(ctx, r, defaultCallTimeout, peer.GetFreezeResult, req)
			answer = answerOf(res, askErr)
			f.Arrival.FromSource = answer
		case copies.AskOwner:
			asked = v.Owner.ID
			answer, askErr = r.askOwner(ctx, v.Owner, req)
			f.Arrival.FromOwner = answer
		case copies.Rescue:
			rescuer := r.rescuer()
			if rescuer == nil { // a deleted topic's store is found only through a copy
				return 0, fmt.Errorf("keep the copy, because %s: its store cannot be found", verdict.Reason)
			}
			if err := rescuer.Rescue(r.p, r.move, verdict.Reason); err != nil {
				return 0, fmt.Errorf("keep the copy, because %s: %w", verdict.Reason, err)
			}
			r.log.Error("the move's copy may be the last one, so it is kept", zap.String("reason", verdict.Reason))
			return copies.Rescue, nil
		case copies.Wait:
			return 0, fmt.Errorf("the copy is kept until %s confirms that it has the original: %w",
				asked, cmp.Or(askErr, errOwnerNotServing))
		default:
			return verdict.Step, nil
		}
		if answer == copies.Intact {
			continue
		}
		var err error
		if v, err = r.m.cfg.readMove(ctx, r.p, r.move); err != nil {
			return 0, err
		}
		f = f.WithRead(v.Assignment, v.Owner, v.OwnerDamaged)
	}
}

// askOwner asks an owner that may have taken the original over in a later move.
func (r *run) askOwner(
	ctx context.Context, owner *cluster.Node, req *nodev1.GetFreezeResultRequest,
) (copies.Answer, error) {
	res, err := ask(ctx, &r.m.cfg.Node, r.connect(owner.Address), defaultCallTimeout, peer.GetFreezeResult, req)
	if answer := answerOf(res, err); answer != copies.NoCopy {
		return answer, err
	}
	switch err := r.m.cfg.confirmOwner(ctx, owner, r.p); {
	case err == nil:
		return copies.Serves, nil
	case errors.Is(err, ErrOwnerUnreachable):
		return copies.Silent, err
	default:
		return copies.Refuses, err
	}
}

// answerOf interprets the result of GetFreezeResult. A release without that call syncs its source before the freeze.
func answerOf(res *nodev1.GetFreezeResultResponse, err error) copies.Answer {
	switch reason := cluster.ReasonOf(err); {
	case res.GetLostWrites():
		return copies.Lost
	case err == nil, connect.CodeOf(err) == connect.CodeUnimplemented:
		return copies.Intact
	case reason == cluster.ReasonNotFound:
		return copies.NoCopy
	case reason == cluster.ReasonBlocked:
		return copies.Closing
	case reason == cluster.ReasonCorrupt:
		return copies.Refuses
	}
	return copies.Silent
}
