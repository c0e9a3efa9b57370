package nodeagent

import (
	"context"
	"errors"
	"slices"
	"time"

	"go.uber.org/zap"

	"github.com/naradctl/naradctl-plane/internal/backoff"
	"github.com/naradctl/naradctl-plane/internal/cluster"
	"github.com/naradctl/naradctl-plane/internal/copies"
	"github.com/naradctl/naradctl-plane/internal/destroy"
	"github.com/naradctl/naradctl-plane/internal/extension"
	nodev1 "github.com/naradctl/naradctl-plane/proto/naradnode/v1"
	"github.com/naradctl/naradctl-plane/transfer"
	"github.com/naradctl/naradctl-plane/transfer/store"
)

// copyService implements nodev1connect.CopyServiceHandler, which the leader calls.
type copyService struct{ a *Agent }

func (s copyService) ListCopies(context.Context, *nodev1.ListCopiesRequest) (*nodev1.ListCopiesResponse, error) {
	list, err := s.a.listCopies()
	return &nodev1.ListCopiesResponse{Copies: list}, err
}

func (s copyService) RemoveCopy(
	ctx context.Context, req *nodev1.RemoveCopyRequest,
) (*nodev1.RemoveCopyResponse, error) {
	p := cluster.PartitionID{Topic: cluster.TopicID(req.GetTopicId()), Index: req.GetIndex()}
	return &nodev1.RemoveCopyResponse{}, s.a.discard(ctx, p, store.Identity(req.GetIdentity()))
}

// discard deletes a copy on an operator's command. Its markers and outcomes are then cleaned up automatically.
func (a *Agent) discard(ctx context.Context, p cluster.PartitionID, id store.Identity) error {
	all, err := a.store.CopiesOf(p)
	if err != nil {
		return err
	}
	all = slices.Concat(all, a.orphans().queues)
	i := slices.IndexFunc(all, func(c store.Copy) bool { return c.Partition == p && c.Identity == id })
	if i < 0 {
		return cluster.NotFound("node %s has no copy %d of the partition", a.cfg.NodeID, id)
	}
	f := a.factsOf(all[i])
	refusal, err := a.refusal(ctx, f)
	if err == nil && refusal == "" {
		refusal, err = a.remove(f)
	}
	switch {
	case err != nil:
		return err
	case refusal != "":
		return cluster.Errorf(cluster.ReasonBlocked, "copy %d on node %s is kept: %s", id, a.cfg.NodeID, refusal)
	}
	a.log.Warn("copy removed by an operator", zap.Stringer("partition", p), zap.Uint64("identity", uint64(id)),
		zap.Uint64("bytes", uint64(f.Copy.Bytes)))
	a.rec.touch(p)
	if f.Topic == copies.Missing {
		a.orphanDiscarded(f.Copy)
	}
	return nil
}

const topicRecovered = "its topic has been recovered"

// refusal asks the controllers and the owner about a copy, and returns why it may not be discarded, or "".
func (a *Agent) refusal(ctx context.Context, f copies.Facts) (string, error) {
	p := f.Copy.Partition
	if f.Topic == copies.Missing || f.Topic == copies.Unlisted {
		found, err := a.lookUpTopic(ctx, p.Topic)
		if err != nil || found.exists {
			return topicRecovered, err
		}
		return copies.Judge(found.describe(f)).Refusal, nil
	}
	var flip cluster.MoveID // the controllers report the owner's health only with an ended move
	if o := f.Departure.Outcome; o != nil && o.Kind == cluster.OutcomeFlipped {
		flip = o.MoveID
	}
	v, err := a.control.ReadMove(ctx, p, flip)
	if err != nil {
		return "", err
	}
	if refusal := copies.Judge(withRead(f, v)).Refusal; refusal != "" || v.Owner == nil {
		return refusal, nil
	}
	// Invariant I9: the controllers' view of the owner is several seconds old. After a stall the operator knows that
	// the owner does not answer, and may overrule its silence, but not its refusal.
	if err := a.awaitOwner(ctx, v.Owner, p); err != nil && !mayOverrule(err, a.auditStalled(f.Copy)) {
		return err.Error(), nil
	}
	return "", nil
}

// withRead adds a linearizable read to facts. It does not show why a topic is missing, which the caller must check
// before it deletes anything but staged data.
func withRead(f copies.Facts, v transfer.MoveView) copies.Facts {
	f.Absence = cluster.Absence{Fate: cluster.FatePresumedDeleted}
	return f.WithRead(v.Assignment, v.Owner, v.OwnerDamaged)
}

// remove deletes a copy or a queue for an operator, or returns why it has not.
func (a *Agent) remove(f copies.Facts) (refusal string, _ error) {
	c := f.Copy
	if ingress, ok := a.plane.Ingress.(extension.Ingress); ok && f.Queue {
		if !ingress.DiscardQueue(c.Partition) {
			return topicRecovered, nil
		}
		return "", nil
	}
	if f.Topic == copies.Missing && c.Place == store.Active { // it may still be open
		if err := a.store.Quarantine(c.Partition, c.Identity); err != nil {
			return "", err
		}
		c.Place = store.Quarantined
	}
	return "", destroy.Copy(a.store, c.Partition, c.Place, c.Identity, destroy.Operator("cluster partition discard"))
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
