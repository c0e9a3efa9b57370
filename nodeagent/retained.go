package nodeagent

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"go.uber.org/zap"

	"github.com/naradctl/naradctl-plane/internal/backoff"
	"github.com/naradctl/naradctl-plane/internal/cluster"
	"github.com/naradctl/naradctl-plane/internal/destroy"
	"github.com/naradctl/naradctl-plane/internal/rpc/wire"
	nodev1 "github.com/naradctl/naradctl-plane/proto/naradnode/v1"
	planev1 "github.com/naradctl/naradctl-plane/proto/naradplane/v1"
	"github.com/naradctl/naradctl-plane/transfer"
	"github.com/naradctl/naradctl-plane/transfer/store"
)

// Moves, forced promotions and lost hosts leave retained copies behind. Most are deleted automatically. The rest wait
// for an operator, because they may hold records that exist nowhere else.

// WhyAside returns why a copy is retained, or "" if it is not, and whether it is kept until an operator discards it.
// move is the outcome of the copy's latest outbound move and m its marker; both may be nil. It is a pure function.
func WhyAside(s Situation, c store.Copy, m *transfer.Marker, move *cluster.Outcome) (why string, kept bool) {
	a := s.Assignment // also nil if this node no longer has a role in the partition
	switch {
	case c.Place == store.Staged, c.Pending != nil, s.Unknown, a != nil && a.Unconfirmed, c.Place == store.Active &&
		(!s.Topic || s.Busy || a != nil && a.Owner == s.Self):
		return "", false
	case !s.Topic:
		return "its topic was deleted", c.AdoptedAs != ""
	case c.Rescued != "":
		return "it may have writes that the owner lacks: " + c.Rescued, true
	case c.Stranded != nil && move == nil:
		return "its service failed to start here", true
	case move != nil && move.Kind == cluster.OutcomeFlipped && m != nil && m.Audit == cluster.AuditFailed:
		return fmt.Sprintf("the audit of its move to %s failed: %s", move.Destination, m.AuditDetail), true
	case move != nil && move.Kind == cluster.OutcomeFlipped:
		return "moved to " + string(move.Destination), false
	case move != nil && move.Kind == cluster.OutcomeForced && !s.Service:
		if m.Damage != "" {
			return "it is partly unreadable: " + m.Damage, true
		}
		if m.Salvaged {
			return fmt.Sprintf("%s was promoted without it; it is salvaged, and is deleted once the owner has been "+
				"healthy for reclaim_after", move.Destination), false
		}
		return fmt.Sprintf("%s was promoted without it; its records are being salvaged", move.Destination), false
	}
	return "the owner's copy did not come from this one", true
}

// whyUndecided describes a copy that an operator can choose from while its partition is unconfirmed. It returns "" for
// any other copy.
func whyUndecided(s Situation, c store.Copy) string {
	const unconfirmed = "no owner is confirmed since the restore; "
	switch {
	case s.Assignment == nil || !s.Assignment.Unconfirmed || c.Place == store.Staged || c.Pending != nil:
		return ""
	case c.Place == store.Quarantined:
		return unconfirmed + "this copy is quarantined"
	case c.Stranded != nil:
		return unconfirmed + "the service failed to start on this copy"
	case slices.Contains(s.Marked, c.Identity):
		return unconfirmed + "a move from this copy had begun"
	case c.Open:
		return unconfirmed + "this copy is still served"
	}
	return unconfirmed + "this copy is not open"
}

// isStray reports whether c is a log in the active place that another node's copy has replaced without a move. That
// follows a forget, or growth after a restore that did not know this node. Its records may exist nowhere else, so it
// keeps the node from leaving, like a quarantined copy.
func (a *Agent) isStray(c store.Copy) bool {
	if c.Place != store.Active || c.Open || a.latestMarker(c).MoveID != 0 {
		return false
	}
	s := a.situation(c.Partition)
	_, kept := WhyAside(s, c, nil, nil)
	return kept && s.Synced && !s.Service && (s.Assignment == nil || s.Assignment.Target != s.Self)
}

// isLeftBehind reports whether c is the staged copy of an ended move whose source has not answered yet. It may be the
// last copy, so it keeps the node from leaving, like a quarantined copy.
func (a *Agent) isLeftBehind(c store.Copy) bool {
	if !a.mover.MayBeLast(c) {
		return false
	}
	now := a.situation(c.Partition).Assignment
	return now == nil || now.Target != a.cfg.NodeID
}

// describeStray describes a stray copy for a heartbeat.
func (a *Agent) describeStray(c store.Copy) *planev1.OrphanedData {
	return &planev1.OrphanedData{Copy: wire.SetAsideToProto(cluster.SetAside{
		Partition: c.Partition, Node: a.cfg.NodeID, Identity: uint64(c.Identity), Bytes: c.Bytes, Kept: true,
	}, "")}
}

// describeRescued describes the rescued copies for a heartbeat, and those that are rescued if their source is lost.
// Only the former are Kept.
func (a *Agent) describeRescued(copies []store.Copy) (out []*planev1.SetAsideCopy) {
	for _, c := range copies {
		if (c.Rescued != "" || a.isLeftBehind(c)) && len(out) < copiesPerHeartbeat {
			out = append(out, wire.SetAsideToProto(cluster.SetAside{
				Partition: c.Partition, Node: a.cfg.NodeID, Identity: uint64(c.Identity), Bytes: c.Bytes,
				Kept: c.Rescued != "", Reason: c.Rescued, Directory: a.store.Where(c),
			}, ""))
		}
	}
	return out
}

// retainedCopies lists this node's retained copies.
func (a *Agent) retainedCopies() ([]*planev1.SetAsideCopy, error) {
	copies, err := a.store.Copies()
	var out []*planev1.SetAsideCopy
	for _, c := range copies {
		marker, move := a.lastOutboundMove(c)
		why, kept := a.whyRetained(c, marker, move)
		if why == "" {
			why, kept = whyUndecided(a.situation(c.Partition), c), true
		}
		if why == "" {
			continue
		}
		if left, _ := a.holds.Hold(c); left >= time.Second && !kept && a.holds.settled(c) {
			why += fmt.Sprintf("; adopted data is kept for another %s", left/time.Second*time.Second)
		}
		dir := a.store.Where(c)
		var since time.Time
		if c.Place == store.Quarantined { // other copies were not renamed, so their ctime is that of a write
			since = renamedAt(dir)
		}
		topic, _, _ := strings.Cut(c.AdoptedAs, "/")
		listed := wire.SetAsideToProto(cluster.SetAside{
			Partition: c.Partition, Node: a.cfg.NodeID, Identity: uint64(c.Identity), Bytes: c.Bytes,
			Reason: why, Kept: kept, Directory: dir, Since: since,
		}, topic)
		listed.OwnerInDoubt = a.auditStalled(c)
		out = append(out, listed)
	}
	return out, err
}

// lastOutboundMove returns the marker and outcome of a copy's latest outbound move that ended without being cancelled.
func (a *Agent) lastOutboundMove(c store.Copy) (*transfer.Marker, *cluster.Outcome) {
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

// MayDiscard reports whether an operator may delete a retained copy, and if not, why. v must come from a linearizable
// read.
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
		// Invariant I9: this may be the best remaining copy.
		return false, fmt.Sprintf("owner %s is dead, and this may be the best copy that is left", a.Owner)
	case !a.Opened:
		return false, fmt.Sprintf("owner %s does not serve the partition yet", a.Owner)
	case v.OwnerDamaged:
		return false, fmt.Sprintf("owner %s does not report an intact copy, and this may be the best one left", a.Owner)
	}
	return true, ""
}

// discard deletes a retained copy. Its markers and outcomes are then cleaned up automatically.
func (a *Agent) discard(ctx context.Context, p cluster.PartitionID, id store.Identity) error {
	copies, err := a.store.CopiesOf(p)
	if err != nil {
		return err
	}
	i := slices.IndexFunc(copies, func(c store.Copy) bool { return c.Identity == id })
	if i < 0 {
		return cluster.NotFound("node %s has no copy %d of the partition", a.cfg.NodeID, id)
	}
	marker, move := a.lastOutboundMove(copies[i])
	var flip cluster.MoveID // the controllers report the owner's health only with an ended move
	if move != nil && move.Kind == cluster.OutcomeFlipped {
		flip = move.MoveID
	}
	v, err := a.control.ReadMove(ctx, p, flip)
	if err != nil {
		return err
	}
	ok, why := MayDiscard(v, a.cfg.NodeID, copies[i])
	if ok && move != nil && !a.holds.settled(copies[i]) {
		if reason, kept := a.whyRetained(copies[i], marker, move); !kept {
			ok, why = false, reason+", and is then removed automatically"
		}
	}
	// Invariant I9: the controllers' view of the owner is several seconds old. After a stall the operator knows that
	// the owner does not answer, and may overrule its silence, but not its refusal.
	if ok && v.Owner != nil {
		if err := a.awaitOwner(ctx, v.Owner, p); err != nil && !mayOverrule(err, a.auditStalled(copies[i])) {
			ok, why = false, err.Error()
		}
	}
	if !ok {
		return cluster.Errorf(cluster.ReasonBlocked, "copy %d on node %s is kept: %s", id, a.cfg.NodeID, why)
	}
	if err := destroy.Copy(a.store, p, copies[i].Place, id, destroy.Operator("partition discard")); err != nil {
		return err
	}
	a.log.Warn("copy removed by an operator", zap.Stringer("partition", p), zap.Uint64("identity", uint64(id)),
		zap.Uint64("bytes", uint64(copies[i].Bytes)))
	a.rec.touch(p)
	return nil
}

// mayOverrule reports whether an operator may discard a copy although the owner has not confirmed its own.
func mayOverrule(unconfirmed error, stalled bool) bool {
	return stalled && errors.Is(unconfirmed, transfer.ErrOwnerUnreachable)
}

// ownerPatience is how long a discard waits for an owner that is just opening the partition, or moving it.
const ownerPatience = 2 * time.Second

// ownerTimeout is how long a discard waits for an answer. It exceeds the time after which a service's probe fails.
const ownerTimeout = 8 * time.Second

// awaitOwner returns nil once the owner confirms its copy, or else its last refusal.
func (a *Agent) awaitOwner(ctx context.Context, owner *cluster.Node, p cluster.PartitionID) error {
	ctx, cancel := context.WithTimeout(ctx, ownerTimeout)
	defer cancel()
	for end := time.Now().Add(ownerPatience); ; {
		err := a.source.ConfirmOwner(ctx, owner, p)
		if err == nil || time.Now().After(end) || !backoff.Sleep(ctx, ownerPatience/10) {
			return err
		}
	}
}

// copyService implements nodev1connect.CopyServiceHandler, which the leader calls.
type copyService struct{ a *Agent }

func (s copyService) ListCopies(context.Context, *nodev1.ListCopiesRequest) (*nodev1.ListCopiesResponse, error) {
	list, err := s.a.retainedCopies()
	return &nodev1.ListCopiesResponse{Copies: s.a.withOrphans(list)}, err
}

func (s copyService) RemoveCopy(
	ctx context.Context, req *nodev1.RemoveCopyRequest,
) (*nodev1.RemoveCopyResponse, error) {
	p := cluster.PartitionID{Topic: cluster.TopicID(req.GetTopicId()), Index: req.GetIndex()}
	id := store.Identity(req.GetIdentity())
	if slices.ContainsFunc(s.a.currentOrphans(), isOrphan(p, id)) {
		return &nodev1.RemoveCopyResponse{}, s.a.discardOrphan(ctx, p, id)
	}
	return &nodev1.RemoveCopyResponse{}, s.a.discard(ctx, p, id)
}
