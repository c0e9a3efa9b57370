package transfer

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"sync/atomic"
	"time"

	"connectrpc.com/connect/v2"
	"go.uber.org/zap"

	"github.com/naradctl/naradctl-plane/internal/cluster"
	"github.com/naradctl/naradctl-plane/internal/copies"
	"github.com/naradctl/naradctl-plane/internal/destroy"
	nodev1 "github.com/naradctl/naradctl-plane/proto/naradnode/v1"
	"github.com/naradctl/naradctl-plane/transfer/move"
	"github.com/naradctl/naradctl-plane/transfer/store"
)

// survivor decides the fate of a move's staged copy, which is the last copy if the source's host or disk is lost. It
// journals when a service's copy is complete, and obtains the answers that copies.Judge needs. The work in flight calls
// it, as do the loop between two pieces of work and Mover.SettleStaged. Any goroutine may use the atomic fields.
type survivor struct {
	*inbound
	link *link
	// copied means that noteCopied has written its journal entry.
	copied bool
	// whole means that the move's present copy has had all of the source's data.
	whole atomic.Bool
	// resumed holds the staged bytes found after a restart, which are reported until the source responds.
	resumed atomic.Pointer[stagedBytes]
	// outageUntil is the time until which the move's end is attributed to an outage of this node.
	outageUntil atomic.Int64
	// parked means that the move has ended, and that its copy has been waiting for the next move since parkedAt.
	parked   atomic.Bool
	parkedAt time.Duration
}

// copiedPrefix keys the journal entry of a move that has copied everything once.
const copiedPrefix = "copied/"

// The values of a copiedPrefix entry. They record whether the data was adopted, because the node's view loses that fact
// when the topic is deleted.
const (
	copiedCreated = "\x01"
	copiedAdopted = "\x02"
)

// noteCopied records that the move has copied all of the source's data once, so the staged copy is worth keeping if the
// source is lost.
func (s *survivor) noteCopied() error {
	s.whole.Store(true)
	st := s.abilities().Volatile
	if s.copied || st == nil {
		return nil
	}
	origin := copiedCreated
	if st.MayBeAdopted(s.p) {
		origin = copiedAdopted
	}
	err := s.m.cfg.Journal.Save(s.key(copiedPrefix), []byte(origin))
	s.copied = err == nil
	return err
}

// stagedBytes is the size of a staged copy, and that of its source as far as it is known.
type stagedBytes struct{ done, total cluster.Bytes }

// noteResumed describes the copy of a journaled move, so that advice can name it even if the source is lost.
func (s *survivor) noteResumed(st move.State) {
	if !st.Reached {
		return
	}
	copied, _ := s.m.cfg.journaled(s.key(copiedPrefix))
	s.whole.Store(copied != nil || s.abilities().Volatile == nil)
	if c, ok, _ := s.findStaged(); ok && !st.Stats.Warm {
		// Only a log's metadata lists files. For a directory, the staged size stands in for the source's.
		listed, _ := decodeMeta(st.Meta)
		s.resumed.Store(&stagedBytes{c.Bytes, max(c.Bytes, listed.Bytes())})
	}
}

// findStaged returns the move's staged copy. If there is none, it returns false and a copy without data.
func (s *survivor) findStaged() (store.Copy, bool, error) {
	none := store.Copy{Partition: s.p, Place: store.Staged, Identity: store.Identity(s.move)}
	all, err := s.m.cfg.stores().CopiesOf(s.p)
	for _, c := range all {
		if c.Place == none.Place && c.Identity == none.Identity {
			return c, true, err
		}
	}
	return none, false, err
}

func (s *survivor) forgetCopied() error {
	s.whole.Store(false)
	if s.abilities().Volatile == nil {
		return nil
	}
	s.copied = false
	return s.m.cfg.Journal.Delete(s.key(copiedPrefix))
}

// MayBeLast reports whether c is a staged copy that must be retained until its source is known to have the original.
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

// volatileStore returns the partition's store if its frozen source may hold writes only in memory, and otherwise nil.
func (s *survivor) volatileStore() store.Volatile {
	if st := s.abilities().Volatile; st != nil && st.FreezesInMemory() {
		return st
	}
	return nil
}

func (s *survivor) guardStandby() error {
	if s.volatileStore() == nil {
		return nil
	}
	return s.m.cfg.Journal.Save(s.key(guardPrefix), []byte{1})
}

func (s *survivor) unguardStandby() error {
	if s.volatileStore() == nil {
		return nil
	}
	return s.m.cfg.Journal.Delete(s.key(guardPrefix))
}

// SettleStaged deletes the staged copy of an ended move that this Mover does not run. A copy that may be the last one
// is quarantined instead. SettleStaged fails while that question is open.
func (m *Mover) SettleStaged(ctx context.Context, p cluster.PartitionID, id cluster.MoveID) error {
	in := newInbound(m, p, id, "") // the source is no longer known
	s := survivor{inbound: in, link: &link{inbound: in}}
	return s.disposeStaged(ctx, false)
}

// disposeStaged deletes the move's staged copy, quarantines it, or passes it to the next move. replacing means that the
// running move is about to start a new copy. Otherwise the move must have ended.
func (s *survivor) disposeStaged(ctx context.Context, replacing bool) error {
	c, _, err := s.findStaged()
	if err != nil {
		return err
	}
	v, read, err := s.m.cfg.readEvidence(ctx, s.p, s.move)
	if err != nil {
		return err
	}
	verdict, err := s.inquire(ctx, c, v, read, replacing)
	if err != nil {
		return err
	}
	if verdict.Step == copies.Delete && (replacing || !s.passOn(ctx, verdict.Deletion())) {
		if err := destroy.Copy(s.m.cfg.Store, verdict.Deletion()); err != nil {
			return fmt.Errorf("drop staging: %w", err)
		}
	}
	if replacing && verdict.Kind != copies.InUse {
		return cluster.Errorf(cluster.ReasonMoveMismatch, "move %d of partition %s has ended", s.move, s.p)
	}
	return nil
}

// inquire asks the nodes that copies.Judge names until it decides about the move's copy, and rescues the copy if
// necessary. It fails while the verdict is to wait.
func (s *survivor) inquire(
	ctx context.Context, c store.Copy, v MoveView, read copies.Reading, replacing bool,
) (copies.Verdict, error) {
	f, err := s.m.cfg.facts(nil, nil, c, viewOf(s.move, v.Outcome, read))
	if err != nil {
		return copies.Verdict{}, err
	}
	f.Arrival.Replacing = replacing
	req := &nodev1.GetFreezeResultRequest{Move: moveRef(s.p, s.move)}
	var askErr error
	for asked := cmp.Or(s.sourceID, "the owner"); ; {
		var answer copies.Answer
		switch verdict := copies.Judge(f); verdict.Step {
		case copies.AskSource:
			if err := s.awaitsNodes(); err != nil {
				return copies.Verdict{}, err
			}
			var res *nodev1.GetFreezeResultResponse
			res, askErr = askSource(ctx, s.link, defaultCallTimeout, peer.GetFreezeResult, req)
			if answer = answerOf(res, askErr); answer == copies.Lost {
				askErr = errors.New("it may have lost writes")
			}
			f.Arrival.FromSource = answer
		case copies.AskOwner:
			if asked = v.Owner.ID; f.Arrival.Content.Value == copies.Records {
				answer, askErr = s.compareConfirmed(ctx, v.Owner, allRecords)
			} else {
				answer, askErr = s.askOwner(ctx, v.Owner, req)
			}
			f.Arrival.FromOwner = answer
		case copies.Rescue:
			return verdict, s.rescue(ctx, verdict.Reason)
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
		if v, read, err = s.m.cfg.readEvidence(ctx, s.p, s.move); err != nil {
			return copies.Verdict{}, err
		}
		f.View = f.With(read)
	}
}

// awaitsNodes returns an error while a resumed move lacks its source's address because the watch has not delivered the
// nodes yet. The source would otherwise count as silent without having been asked.
func (s *survivor) awaitsNodes() error {
	s.m.mu.Lock()
	defer s.m.mu.Unlock()
	if _, err := s.link.sourceAddress(); s.sourceID != "" && len(s.m.mu.nodes) == 0 {
		return err
	}
	return nil
}

// rescue quarantines the copy of an ended move.
func (s *survivor) rescue(ctx context.Context, reason string) (err error) {
	if log := s.abilities().LogKeeper; log != nil {
		err = log.QuarantineStaged(ctx, s.p, s.move, false)
	} else if service := s.abilities().Volatile; service != nil {
		err = service.Rescue(s.p, s.move, reason)
	} else { // a deleted topic's store is found only through a copy
		err = errors.New("its store cannot be found")
	}
	if err != nil {
		return fmt.Errorf("keep the copy, because %s: %w", reason, err)
	}
	s.log.Error("the move's copy may be the last one, so it is kept", zap.String("reason", reason))
	return nil
}

// askOwner asks the current owner whether it has the data that this move was copying. An owner without the source's
// original copy may have received the data in a later move, and is asked to confirm its own copy instead.
func (s *survivor) askOwner(
	ctx context.Context, owner *cluster.Node, req *nodev1.GetFreezeResultRequest,
) (copies.Answer, error) {
	res, err := ask(ctx, &s.m.cfg.Node, s.link.connect(owner.Address), defaultCallTimeout, peer.GetFreezeResult, req)
	if answer := answerOf(res, err); answer != copies.NoCopy {
		return answer, err
	}
	switch err := s.m.cfg.confirmOwner(ctx, owner, s.p); {
	case err == nil:
		return copies.Serves, nil
	case errors.Is(err, ErrOwnerUnreachable):
		return copies.Silent, err
	default:
		return copies.Refuses, err
	}
}

// answerOf converts the result of GetFreezeResult to a copies.Answer. A source whose release lacks that call counts as
// intact, because such a release syncs its data before the freeze.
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
	if err := r.survivor.parkStaged(ctx, st); err != nil {
		return nil, err
	}
	if err := r.survivor.disposeStaged(ctx, false); err != nil {
		return nil, err
	}
	return move.Succeeded{}, r.m.cfg.Journal.Delete(r.key(promotedPrefix))
}
