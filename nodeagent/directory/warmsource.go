package directory

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net"
	"sync/atomic"
	"time"

	"go.uber.org/zap"

	"github.com/naradctl/naradctl-plane/driver"
	"github.com/naradctl/naradctl-plane/internal/cluster"
	"github.com/naradctl/naradctl-plane/transfer/store"
)

// warmSource is the source's side of a warm move. Store calls it for the destination's requests, and lifecycle for the
// cutover. record.Replicating is written before the driver changes anything, and cleared only after the driver has
// undone those changes on a running service.
type warmSource struct {
	*base
	integrity *integrity
}

const (
	// replicationIdle is how long the source stays prepared for a destination that has stopped calling.
	replicationIdle = 5 * time.Minute
	// undoTimeout bounds one attempt to undo the preparation.
	undoTimeout = 10 * time.Second
)

// fallback records that a move cannot be warm, which was discovered only after writes had stopped.
type fallback struct {
	Move   cluster.MoveID `json:"move"`
	Reason string         `json:"reason"`
}

// replicationState is the warmSource's state of one partition.
type replicationState struct {
	// expires is when the preparation is undone. It is nil until the first call after the agent starts.
	expires atomic.Pointer[time.Time]
	// outbound reports that a move still has a marker for the partition.
	outbound atomic.Bool
	// final is the result of the latest cutover.
	final atomic.Pointer[finalPosition]
}

type finalPosition struct {
	store.Replication
	token store.FreezeToken
}

func (rs *replicationState) isOutbound() bool { return rs.outbound.Load() }

func (rs *replicationState) expireIn(d time.Duration) {
	at := time.Now().Add(d)
	rs.expires.Store(&at)
}

// StartReplication implements store.Replicating.
func (s *Store) StartReplication(ctx context.Context, p cluster.PartitionID, move cluster.MoveID) ([]byte, error) {
	return s.warmSource.startReplication(ctx, p, move)
}

func (w *warmSource) startReplication(ctx context.Context, p cluster.PartitionID, move cluster.MoveID) ([]byte, error) {
	d, err := w.replicator()
	if err != nil {
		return nil, err
	}
	ps := w.locked(p)
	defer ps.opMu.Unlock()
	r, open := ps.active()
	switch {
	case r == nil || !open:
		return nil, notOpen(p)
	case r.Released:
		return nil, released(*r)
	case r.Frozen:
		return nil, stillFrozen(*r)
	case r.Replicating > move:
		return nil, cluster.Errorf(cluster.ReasonMoveMismatch, "move %d of %s was superseded", move, r.Name)
	}
	if err := w.integrity.relyOn(ctx, ps, toReplicate, move); err != nil {
		return nil, err
	}
	if r.Replicating != move {
		if err := w.undoReplication(ps); err != nil {
			return nil, err
		}
		if err := ps.update(func(r *record) { r.Replicating = move }); err != nil {
			return nil, err
		}
	}
	ps.replication.expireIn(replicationIdle)
	spec, err := d.StartReplication(ctx, ps.partition(*r))
	if err = cmp.Or(err, checkSpec(spec)); err != nil {
		return nil, fmt.Errorf("start replication of %s: %w", r.Name, err)
	}
	return spec, nil
}

// StopReplication implements store.Replicating.
func (s *Store) StopReplication(p cluster.PartitionID, move cluster.MoveID) error {
	return s.warmSource.stopReplication(p, move)
}

func (w *warmSource) stopReplication(p cluster.PartitionID, move cluster.MoveID) error {
	// Every file move begins with this call, even if its destination is too old to ask for an offer.
	if err := w.integrity.noteMove(w.stateOf(p), move); err != nil {
		return err
	}
	ps := w.locked(p)
	defer ps.opMu.Unlock()
	r, open := ps.active()
	if r == nil || r.Replicating == 0 || r.Replicating > move {
		return nil
	}
	ps.replication.expireIn(0)
	if open && r.Frozen {
		return stillFrozen(*r)
	}
	return w.undoReplication(ps)
}

// undoReplication has the driver undo its preparation, if there is one. The caller holds ps.opMu.
func (w *warmSource) undoReplication(ps *partitionState) error {
	r, open := ps.active()
	if r == nil || r.Replicating == 0 {
		return nil
	}
	// If the store was reconfigured with a file-only driver, nothing can be undone.
	if d := w.opts.abilities.Replicator; d != nil && !w.names.takenByOther(r.Name, ps.p) {
		ctx, cancel := context.WithTimeout(w.life, undoTimeout)
		defer cancel()
		if err := d.StopReplication(ctx, ps.partition(*r)); err != nil {
			return fmt.Errorf("stop replication of %s: %w", r.Name, err)
		}
		// A driver also succeeds on a stopped service, and Look may not have noticed the exit yet.
		if open && ps.view.state != stateExited {
			if err := w.supervisor.checkStillRuns(ctx, ps, *r); err != nil {
				return fmt.Errorf("stop replication of %s: %w", r.Name, err)
			}
		}
	}
	if !open || ps.view.state == stateExited {
		return nil // repeated if this copy is served again
	}
	return ps.update(func(r *record) { r.Replicating = 0 })
}

// expireReplication undoes a preparation whose move has ended or whose destination is silent. The caller holds
// ps.opMu.
func (w *warmSource) expireReplication(ps *partitionState) {
	r, open := ps.active()
	if r == nil || r.Replicating == 0 || !open || r.Frozen || ps.view.state == stateExited {
		return
	}
	rs := &ps.replication
	if rs.expires.Load() == nil {
		rs.expireIn(replicationIdle)
	}
	if rs.outbound.Load() && time.Now().Before(*rs.expires.Load()) {
		return
	}
	if err := w.undoReplication(ps); err != nil {
		w.log.Warn("cannot clean up after a warm move; retrying", zap.Error(err))
	}
}

// prepared returns the driver and the partition if the source is prepared for the move. It does not take ps.opMu,
// because a standby may have to reconnect during the cutover.
func (w *warmSource) prepared(p cluster.PartitionID, move cluster.MoveID) (driver.Replicator, driver.Partition, error) {
	ps := w.stateOf(p)
	r, open := ps.active()
	if r == nil || !open || r.Replicating != move {
		return nil, driver.Partition{}, fmt.Errorf("partition %s is not replicating for move %d", p, move)
	}
	// A standby reconnects automatically, and would take over whatever the server has now.
	if err := w.integrity.mayReconnect(ps, *r, move); err != nil {
		return nil, driver.Partition{}, err
	}
	ps.replication.expireIn(replicationIdle)
	d, err := w.replicator()
	return d, ps.partition(*r), err
}

// Replication implements store.Replicating.
func (s *Store) Replication(
	ctx context.Context, p cluster.PartitionID, move cluster.MoveID,
) (*store.Replication, error) {
	return s.warmSource.position(ctx, p, move)
}

func (w *warmSource) position(
	ctx context.Context, p cluster.PartitionID, move cluster.MoveID,
) (*store.Replication, error) {
	ps := w.stateOf(p)
	r, _ := ps.active()
	if r == nil || r.Replicating != move {
		return nil, nil
	}
	if r.Frozen {
		final, token := ps.replication.final.Load(), ps.freezeToken()
		if final == nil || token == nil || final.token != *token {
			return nil, stillFrozen(*r)
		}
		state := final.Replication
		return &state, nil
	}
	d, partition, err := w.prepared(p, move)
	if err != nil {
		return nil, err
	}
	position, err := d.Position(ctx, partition)
	if err != nil {
		return nil, fmt.Errorf("read the replication position of %s: %w", r.Name, err)
	}
	return &store.Replication{Position: position}, nil
}

// DialSource implements store.Replicating.
func (s *Store) DialSource(ctx context.Context, p cluster.PartitionID, move cluster.MoveID) (net.Conn, error) {
	d, partition, err := s.warmSource.prepared(p, move)
	if err != nil {
		return nil, err
	}
	return d.DialSource(ctx, partition)
}

// PrepareCutover implements store.Replicating.
func (s *Store) PrepareCutover(ctx context.Context, p cluster.PartitionID, move cluster.MoveID) error {
	ps := s.stateOf(p)
	prepare := s.opts.extras().PrepareFreeze
	if r, open := ps.active(); prepare != nil && r != nil && open && r.Replicating == 0 && !r.Frozen {
		return prepare(ctx, ps.partition(*r))
	}
	d, partition, err := s.warmSource.prepared(p, move)
	if err != nil {
		return err
	}
	return d.PrepareCutover(ctx, partition)
}

// cutover is the freeze of a warm move. The caller holds ps.opMu and has recorded the freeze.
func (w *warmSource) cutover(ctx context.Context, ps *partitionState, r record, token store.FreezeToken) error {
	d, err := w.replicator()
	if err != nil {
		return err
	}
	final, err := d.Cutover(ctx, ps.partition(r))
	if err = cmp.Or(err, checkSpec(final.Spec)); err != nil {
		return err
	}
	if final.Fallback != "" {
		err := ps.update(func(r *record) { r.Fallback = &fallback{Move: token.MoveID, Reason: final.Fallback} })
		return errors.Join(fmt.Errorf("falling back to a file move: %s", final.Fallback), err)
	}
	// Invariant I6: the freeze outlasts the service's supervisor, the agent and a reboot.
	at := ps.files(r)
	if err := at.fence(fmt.Sprintf(whyFrozen, at.away)); err != nil {
		return err
	}
	if err := w.confirmPause(ctx, ps, r); err != nil {
		return err
	}
	state := store.Replication{Position: final.Position, History: final.History, Spec: final.Spec}
	ps.replication.final.Store(&finalPosition{state, token})
	return nil
}

// SetOutbound implements store.PartitionStore. This store needs no lease: a copy is promoted without its source only by
// an operator, who confirms that the source is powered off.
func (s *Store) SetOutbound(p cluster.PartitionID, outbound bool) {
	s.warmSource.setOutbound(p, outbound)
}

func (w *warmSource) setOutbound(p cluster.PartitionID, outbound bool) {
	if ps := w.partitions.find(p); ps != nil {
		ps.replication.outbound.Store(outbound)
	}
}

// prepareRelease undoes a served partition's preparation for a warm move, and waits until the service needs nothing
// more from the driver. The caller holds ps.opMu.
func (w *warmSource) prepareRelease(ps *partitionState, r record) error {
	await := w.opts.extras().AwaitConfigured
	if err := w.undoReplication(ps); err != nil || await == nil {
		return err
	}
	ctx, cancel := w.driverContext()
	defer cancel()
	return await(ctx, ps.partition(r))
}
