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
	"github.com/naradctl/naradctl-plane/internal/destroy"
	nodev1 "github.com/naradctl/naradctl-plane/proto/naradnode/v1"
	"github.com/naradctl/naradctl-plane/transfer/move"
	"github.com/naradctl/naradctl-plane/transfer/store"
)

// A staged copy is the last one if its source's host or data disk is lost, even if it is never promoted.
// This file journals when a service's copy is complete, and obtains the answers that copies.Judge needs.

// copiedPrefix keys the journal entry of a move that has copied everything once.
const copiedPrefix = "copied/"

// The values of that entry. It records the data's origin, which the view forgets when the topic is deleted.
const (
	copiedCreated = "\x01"
	copiedAdopted = "\x02"
)

func (r *run) copiedKey() string { return journalKey(copiedPrefix, r.p, r.move) }

// noteCopied records that the staged copy is worth keeping.
func (r *run) noteCopied() error {
	r.whole.Store(true)
	st := r.abilities().Volatile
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

// stagedBytes is the size of a staged copy, and that of its source as far as it is known.
type stagedBytes struct{ done, total cluster.Bytes }

// noteResumed describes the copy of a journaled move, so that advice can name it even if the source is lost.
func (r *run) noteResumed() {
	if !r.st.Reached {
		return
	}
	copied, _ := r.m.cfg.journaled(r.copiedKey())
	r.whole.Store(copied != nil || r.abilities().Volatile == nil)
	if c, ok, _ := r.findStaged(); ok && !r.st.Stats.Warm {
		// Only a log's metadata lists files. For a directory, the staged size stands in for the source's.
		listed, _ := decodeMeta(r.st.Meta)
		r.resumed.Store(&stagedBytes{c.Bytes, max(c.Bytes, listed.Bytes())})
	}
}

// findStaged returns the move's staged copy. If there is none, it returns false and a copy without data.
func (r *run) findStaged() (store.Copy, bool, error) {
	none := store.Copy{Partition: r.p, Place: store.Staged, Identity: store.Identity(r.move)}
	all, err := r.m.cfg.stores().CopiesOf(r.p)
	for _, c := range all {
		if c.Place == none.Place && c.Identity == none.Identity {
			return c, true, err
		}
	}
	return none, false, err
}

func (r *run) forgetCopied() error {
	r.whole.Store(false)
	if r.abilities().Volatile == nil {
		return nil
	}
	r.copied = false
	return r.m.cfg.Journal.Delete(r.copiedKey())
}

// MayBeLast reports whether a copy is a staged one that is kept until its source is known to have the original.
func (m *Mover) MayBeLast(c store.Copy) bool {
	if c.Place != store.Staged {
		return false
	}
	f, err := m.cfg.facts(nil, nil, c, copies.View{})
	return err != nil || f.Arrival.Content != copies.Known(copies.Nothing)
}

// guardPrefix keys the journal entry of a guarded standby. The frozen source of a store.Volatile holds its latest
// writes only in memory, so the standby is guarded from the request for the freeze until an offer without blockers.
const guardPrefix = "guard/"

// volatileStore returns nil unless the partition's source is frozen in memory.
func (r *run) volatileStore() store.Volatile {
	if st := r.abilities().Volatile; st != nil && st.FreezesInMemory() {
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

// SettleStaged deletes the staged copy of an ended move that this Mover does not run, or quarantines it if it may be
// the last one. It fails while that is undecided.
func (m *Mover) SettleStaged(ctx context.Context, p cluster.PartitionID, id cluster.MoveID) error {
	return newRun(m, move.New(p, id, "")).settleStaged(ctx, false)
}

// settleStaged deletes, quarantines or passes on the move's staged copy, if there is one. Unless the move is replacing
// that copy, it must have ended.
func (r *run) settleStaged(ctx context.Context, replacing bool) error {
	c, _, err := r.findStaged()
	if err != nil {
		return err
	}
	v, read, err := r.m.cfg.readEvidence(ctx, r.p, r.move)
	if err != nil {
		return err
	}
	verdict, err := r.inquire(ctx, c, v, read, replacing)
	if err != nil {
		return err
	}
	if verdict.Step == copies.Delete && (replacing || !r.passOn(ctx, verdict.Deletion())) {
		if err := destroy.Copy(r.m.cfg.Store, verdict.Deletion()); err != nil {
			return fmt.Errorf("drop staging: %w", err)
		}
	}
	if replacing && verdict.Kind != copies.InUse {
		return cluster.Errorf(cluster.ReasonMoveMismatch, "move %d of partition %s has ended", r.move, r.p)
	}
	return nil
}

// inquire asks the nodes that copies.Judge names until it decides about the move's copy, and rescues the copy if
// necessary. It fails while the verdict is to wait.
func (r *run) inquire(
	ctx context.Context, c store.Copy, v MoveView, read copies.Reading, replacing bool,
) (copies.Verdict, error) {
	f, err := r.m.cfg.facts(nil, nil, c, viewOf(r.move, v.Outcome, read))
	if err != nil {
		return copies.Verdict{}, err
	}
	f.Arrival.Replacing = replacing
	req := &nodev1.GetFreezeResultRequest{Move: moveRef(r.p, r.move)}
	var askErr error
	for asked := cmp.Or(r.sourceID, "the owner"); ; {
		var answer copies.Answer
		switch verdict := copies.Judge(f); verdict.Step {
		case copies.AskSource:
			if err := r.awaitsNodes(); err != nil {
				return copies.Verdict{}, err
			}
			var res *nodev1.GetFreezeResultResponse
			res, askErr = askSource(ctx, r, defaultCallTimeout, peer.GetFreezeResult, req)
			if answer = answerOf(res, askErr); answer == copies.Lost {
				askErr = errors.New("it may have lost writes")
			}
			f.Arrival.FromSource = answer
		case copies.AskOwner:
			if asked = v.Owner.ID; f.Arrival.Content.Value == copies.Records {
				answer, askErr = r.compareConfirmed(ctx, v.Owner, allRecords)
			} else {
				answer, askErr = r.askOwner(ctx, v.Owner, req)
			}
			f.Arrival.FromOwner = answer
		case copies.Rescue:
			return verdict, r.rescue(ctx, verdict.Reason)
		case copies.Wait:
			if verdict.Incomplete {
				return verdict, cluster.Errorf(cluster.ReasonBug, "the copy is kept: %s", verdict.Reason)
			}
			return verdict, fmt.Errorf("the copy is kept until %s confirms that it has the original: %w",
				asked, cmp.Or(askErr, errOwnerNotServing))
		default:
			return verdict, nil
		}
		if answer == copies.Intact {
			continue
		}
		if v, read, err = r.m.cfg.readEvidence(ctx, r.p, r.move); err != nil {
			return copies.Verdict{}, err
		}
		f.View = f.With(read)
	}
}

// awaitsNodes returns an error while a resumed move lacks its source's address because the watch has not delivered the
// nodes yet. The source would otherwise count as silent without having been asked.
func (r *run) awaitsNodes() error {
	r.m.mu.Lock()
	defer r.m.mu.Unlock()
	if _, err := r.sourceAddress(); r.sourceID != "" && len(r.m.mu.nodes) == 0 {
		return err
	}
	return nil
}

// rescue quarantines the copy of an ended move.
func (r *run) rescue(ctx context.Context, reason string) (err error) {
	if log := r.abilities().LogKeeper; log != nil {
		err = log.QuarantineStaged(ctx, r.p, r.move, false)
	} else if service := r.abilities().Volatile; service != nil {
		err = service.Rescue(r.p, r.move, reason)
	} else { // a deleted topic's store is found only through a copy
		err = errors.New("its store cannot be found")
	}
	if err != nil {
		return fmt.Errorf("keep the copy, because %s: %w", reason, err)
	}
	r.log.Error("the move's copy may be the last one, so it is kept", zap.String("reason", reason))
	return nil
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

func (r *run) dropStaging(ctx context.Context, st move.State) (move.Event, error) {
	if err := r.release(); err != nil {
		return nil, err
	}
	if err := r.holdStaged(ctx, st); err != nil {
		return nil, err
	}
	if err := r.settleStaged(ctx, false); err != nil {
		return nil, err
	}
	return move.Succeeded{}, r.m.cfg.Journal.Delete(journalKey(promotedPrefix, r.p, r.move))
}
