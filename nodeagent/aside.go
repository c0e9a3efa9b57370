package nodeagent

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	"go.uber.org/zap"

	"github.com/naradctl/naradctl-plane/internal/cluster"
	"github.com/naradctl/naradctl-plane/internal/rpc/wire"
	nodev1 "github.com/naradctl/naradctl-plane/proto/naradnode/v1"
	planev1 "github.com/naradctl/naradctl-plane/proto/naradplane/v1"
	"github.com/naradctl/naradctl-plane/transfer"
	"github.com/naradctl/naradctl-plane/transfer/store"
)

// Copies lie aside after moves, promotions and lost hosts. Most go by themselves. The others are kept until somebody
// removes them, since no rule can tell whether they have something that nobody else has.

// WhyAside says how a copy that lies aside came to that, and whether it is kept until somebody removes it; an empty
// reason for one that does not lie aside. move is the latest that took the copy away and has an outcome, which may be
// nil, with its marker. Pure.
func WhyAside(s Situation, c store.Copy, m *transfer.Marker, move *cluster.Outcome) (why string, kept bool) {
	a := s.Assignment // nil also for a partition that has nothing to do with this node any more
	switch {
	case c.Place == store.Staged, c.Pending != nil, s.Unknown, a != nil && a.Unconfirmed, c.Place == store.Active &&
		(!s.Topic || s.Busy || a != nil && a.Owner == s.Self):
		return "", false
	case !s.Topic:
		return "its topic was deleted", c.AdoptedAs != ""
	case c.Stranded != nil && move == nil:
		return "its service failed to start here", true
	case move != nil && move.Kind == cluster.OutcomeFlipped:
		return "moved to " + string(move.Destination), false
	case move != nil && move.Kind == cluster.OutcomeForced && !s.Service:
		if m.Damage != "" {
			return "it is partly unreadable: " + m.Damage, true
		}
		return fmt.Sprintf("%s was promoted without it; its records are being salvaged", move.Destination), false
	}
	return "the owner's copy did not come from this one", true
}

// setAside lists the copies on this node that lie aside.
func (a *Agent) setAside() ([]*planev1.SetAsideCopy, error) {
	copies, err := a.store.Copies()
	var out []*planev1.SetAsideCopy
	for _, c := range copies {
		s := a.situation(c.Partition)
		marker, move := a.tookAway(c)
		why, kept := WhyAside(s, c, marker, move)
		if why == "" {
			continue
		}
		dir := a.store.Where(c)
		var since time.Time
		if c.Place == store.Quarantined { // any other copy has not been renamed, so its time is that of a write
			since = renamedAt(dir)
		}
		topic, _, _ := strings.Cut(c.AdoptedAs, "/")
		out = append(out, wire.SetAsideToProto(cluster.SetAside{
			Partition: c.Partition, Node: a.cfg.NodeID, Identity: uint64(c.Identity), Bytes: c.Bytes,
			Reason: why, Kept: kept, Directory: dir, Since: since,
		}, topic))
	}
	return out, err
}

// tookAway returns the latest move of a copy that the view has an outcome of, other than a cancelled one.
func (a *Agent) tookAway(c store.Copy) (*transfer.Marker, *cluster.Outcome) {
	for _, m := range slices.Backward(a.source.MarkersOf(c.Partition)) {
		a.mu.Lock()
		o, ok := a.mu.view.Outcomes[c.Partition][m.MoveID]
		a.mu.Unlock()
		if m.Identity == c.Identity && ok && o.Kind != cluster.OutcomeCancelled {
			return &m, &o
		}
	}
	return nil, nil
}

// MayDiscard says whether a copy that lies aside may be removed by an operator's word, by a linearizable read; why not,
// otherwise.
func MayDiscard(v transfer.MoveView, self cluster.NodeID, c store.Copy) (ok bool, why string) {
	a := v.Assignment
	switch {
	case a == nil && c.AdoptedAs != "" && c.Place == store.Quarantined:
	case a == nil:
		return false, "its topic was deleted, and it is removed automatically"
	case a.Unconfirmed:
		return false, "the controllers were restored from a backup, and the partition's owner is not confirmed yet"
	case c.Place == store.Staged || c.Pending != nil:
		return false, "a move is using it"
	case a.Owner == self && c.Place == store.Active:
		return false, "it is the owner's"
	case a.Target == self:
		return false, "the partition is moving to this node"
	case v.Owner == nil || v.Owner.Status != cluster.NodeAlive:
		// Invariant I9: it may be the best copy that is left.
		return false, fmt.Sprintf("owner %s is dead, and this may be the best copy that is left", a.Owner)
	case !a.Opened:
		return false, fmt.Sprintf("owner %s does not serve the partition yet", a.Owner)
	}
	return true, ""
}

// discard removes a copy that lies aside. What is left of its moves goes by itself.
func (a *Agent) discard(ctx context.Context, p cluster.PartitionID, id store.Identity) error {
	copies, err := a.store.CopiesOf(p)
	if err != nil {
		return err
	}
	i := slices.IndexFunc(copies, func(c store.Copy) bool { return c.Identity == id })
	if i < 0 {
		return cluster.NotFound("node %s has no copy %d of the partition", a.cfg.NodeID, id)
	}
	v, err := a.control.ReadMove(ctx, p, 0)
	if err != nil {
		return err
	}
	ok, why := MayDiscard(v, a.cfg.NodeID, copies[i])
	if marker, move := a.tookAway(copies[i]); ok && move != nil {
		if reason, kept := WhyAside(a.situation(p), copies[i], marker, move); !kept {
			ok, why = false, reason+", and is then removed automatically"
		}
	}
	if !ok {
		return cluster.Errorf(cluster.ReasonBlocked, "copy %d on node %s is kept: %s", id, a.cfg.NodeID, why)
	}
	if err := a.store.Delete(p, copies[i].Place, id); err != nil {
		return err
	}
	a.log.Warn("copy removed by an operator", zap.Stringer("partition", p), zap.Uint64("identity", uint64(id)),
		zap.Uint64("bytes", uint64(copies[i].Bytes)))
	a.rec.touch(p)
	return nil
}

// copyService answers the leader. It implements nodev1connect.CopyServiceHandler.
type copyService struct{ a *Agent }

func (s copyService) ListCopies(context.Context, *nodev1.ListCopiesRequest) (*nodev1.ListCopiesResponse, error) {
	list, err := s.a.setAside()
	return &nodev1.ListCopiesResponse{Copies: list}, err
}

func (s copyService) RemoveCopy(
	ctx context.Context, req *nodev1.RemoveCopyRequest,
) (*nodev1.RemoveCopyResponse, error) {
	p := cluster.PartitionID{Topic: cluster.TopicID(req.GetTopicId()), Index: req.GetIndex()}
	return &nodev1.RemoveCopyResponse{}, s.a.discard(ctx, p, store.Identity(req.GetIdentity()))
}
