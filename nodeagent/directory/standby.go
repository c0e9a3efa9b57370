package directory

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"time"

	"go.uber.org/zap"

	"github.com/naradctl/naradctl-plane/driver"
	"github.com/naradctl/naradctl-plane/internal/cluster"
	"github.com/naradctl/naradctl-plane/internal/destroy"
	"github.com/naradctl/naradctl-plane/internal/extension"
	"github.com/naradctl/naradctl-plane/internal/host/atomicfile"
	"github.com/naradctl/naradctl-plane/transfer/store"
)

// This file is the destination's side of a warm move. A running database's directory cannot be renamed, so a standby
// lives in the active directory from the start. Until it is installed it has standbyName instead of a record, and
// counts as its move's staged copy. Releases without warm moves ignore a directory that has no record.

const standbyName = "standby.json"

// standby is a standby that has not been installed. Its unexported fields are guarded by partitionState.opMu.
type standby struct {
	Move cluster.MoveID `json:"move"`
	Name string         `json:"name"`

	// reservation is set if the standby runs at a chosen path. It never changes.
	reservation *pathReservation
	// detached means that the standby will not follow its source again.
	detached bool
	proven   bool
	arrival  arrivalKind // set once it is proven
	// measured means that the size of the initial copy was recorded.
	measured bool
	// comparable means that the standby has been ready since the last comparison that failed.
	comparable bool
	// position is the last one that the standby reported while it was ready.
	position uint64
}

func (sb *standby) record() record {
	if sb.reservation != nil {
		return sb.reservation.record()
	}
	return record{Identity: store.Identity(sb.Move), Name: sb.Name}
}

// lostPath reports whether the standby's chosen path is fenced, or is no longer its directory.
func (sb *standby) lostPath() bool {
	return sb.reservation != nil && (!sb.reservation.exposed() || exists(sb.reservation.files().away))
}

var _ extension.StandbyTender = (*Store)(nil)

// Standby implements store.Replicating. As with DropStaging, the caller has confirmed that the move's staged copy may
// be deleted if a new standby is needed. The agent calls TendStandby instead.
func (s *Store) Standby(
	ctx context.Context, p cluster.PartitionID, move cluster.MoveID, from store.Upstream,
) (store.StandbyStatus, error) {
	status, err := s.TendStandby(ctx, p, move, from)
	if !errors.Is(err, extension.ErrStagedCopyExists) {
		return status, err
	}
	if err := s.DropStaging(p, move); err != nil {
		return status, err
	}
	return s.TendStandby(ctx, p, move, from)
}

// TendStandby implements extension.StandbyTender.
func (s *Store) TendStandby(
	ctx context.Context, p cluster.PartitionID, move cluster.MoveID, from store.Upstream,
) (store.StandbyStatus, error) {
	d, err := s.replicator()
	if err != nil {
		return store.StandbyStatus{}, err
	}
	ps := s.locked(p)
	defer ps.opMu.Unlock()
	if r, _ := ps.active(); r != nil {
		return store.StandbyStatus{}, occupied(p, *r)
	}
	sb := ps.standby.Load()
	if sb == nil || sb.Move != move || sb.detached || sb.lostPath() {
		if sb, err = s.createStandby(ps, move); err != nil {
			return store.StandbyStatus{}, fmt.Errorf("create a standby of partition %s: %w", p, err)
		}
	}
	began := time.Now()
	status, err := d.Standby(ctx, ps.partition(sb.record()), driver.Upstream(from))
	if sb.reservation != nil {
		s.takeovers.notePoll(ps, began, err == nil && status.Ready)
	}
	switch {
	case err != nil:
		return store.StandbyStatus{}, fmt.Errorf("standby of %s: %w", sb.Name, err)
	case status.Lost != "":
		sb.detached = true
		return store.StandbyStatus{}, fmt.Errorf("the standby of %s %w: %s", sb.Name, store.ErrStandbyLost, status.Lost)
	case status.Ready && !sb.measured:
		if size, err := sizeOf(ps.files(sb.record()).data); err == nil {
			sb.measured = true
			s.addStandby(ps, sb, size)
		}
	}
	sb.comparable = sb.comparable || status.Ready
	if status.Ready {
		sb.position = status.Position
		err = markReady(s.root.activeDir(p))
	}
	return store.StandbyStatus{Ready: status.Ready, Position: status.Position}, err
}

// compareStandby adds the standby's differences to the offer's blockers. A freeze follows only a ready standby and a
// preflight, so no freeze skips the comparison. After an error the next attempt resumes the standby before it compares
// again.
func (s *Store) compareStandby(ctx context.Context, ps *partitionState, offer store.Offer) (store.Plan, error) {
	if !offer.Warm {
		return offer.Plan, nil
	}
	ps.opMu.Lock()
	defer ps.opMu.Unlock()
	plan, sb := offer.Plan, ps.standby.Load()
	if sb == nil || sb.detached || !sb.comparable {
		return plan, nil
	}
	remote := driver.Offer{Plan: driver.Plan{Warm: true}, Bytes: uint64(offer.Bytes), Spec: offer.Spec}
	differences, err := s.opts.hooks().Compare(ctx, ps.partition(sb.record()), remote)
	if err != nil {
		sb.comparable = false
		return store.Plan{}, fmt.Errorf("compare the standby of %s with its source: %w", sb.Name, err)
	}
	permanent := false
	for _, d := range differences {
		// The text may contain the name of a user's object, which need not be valid UTF-8.
		plan.Blockers = append(plan.Blockers, strings.ToValidUTF8(d.Text, "?"))
		permanent = permanent || d.Permanent
	}
	// Return an error instead of a blocked plan, because only an error can carry the remedy.
	if permanent {
		text := strings.Join(plan.Blockers, "; ")
		if err := markDefective(ps.activeDir(), text); err != nil {
			s.log.Warn("cannot record that a standby differs from its source", zap.Error(err))
		}
		return store.Plan{}, needsCancel("%s", text)
	}
	return plan, nil
}

// createStandby stops any earlier standby, and creates an empty standby directory unless the move has a staged copy.
func (s *Store) createStandby(ps *partitionState, move cluster.MoveID) (*standby, error) {
	name, err := s.name(ps.p)
	if err != nil {
		return nil, err
	}
	if s.names.takenByOther(name, ps.p) {
		return nil, blocked("%s is still in use by a deleted topic, whose partition must be closed first", name)
	}
	if err := s.retireStandby(ps); err != nil {
		return nil, err
	}
	if ps.at(staged(move)) != nil {
		return nil, extension.ErrStagedCopyExists
	}
	if err := s.opts.BeforeCopy(); err != nil {
		return nil, err
	}
	reservation, err := s.reservePath(ps, move)
	if err != nil {
		return nil, err
	}
	dir := ps.activeDir()
	if err := s.root.discardIncomplete(dir); err != nil {
		return nil, err
	}
	if err = makeDir(dir); err == nil && reservation == nil {
		err = os.Mkdir(filepath.Join(dir, dataName), 0o700)
	}
	if err != nil {
		return nil, err
	}
	sb := &standby{Move: move, Name: name, reservation: reservation}
	text, err := json.Marshal(sb)
	if err != nil {
		return nil, err
	}
	// The marker is durable before the driver starts a process that a restarted agent would have to stop.
	if err := errors.Join(atomicfile.ReplaceState(filepath.Join(dir, standbyName), text),
		syncDir(filepath.Dir(dir))); err != nil {
		return nil, err
	}
	s.addStandby(ps, sb, 0)
	if reservation != nil {
		return sb, reservation.files().unfence()
	}
	return sb, nil
}

func (s *Store) addStandby(ps *partitionState, sb *standby, size cluster.Bytes) {
	s.names.assign(sb.Name, ps.p)
	ps.standby.Store(sb)
	ps.put(staged(sb.Move), &copyInfo{record: sb.record(), bytes: size})
}

// loadStandby registers the standby in an active directory that has no record, if there is one.
func (s *Store) loadStandby(p cluster.PartitionID) error {
	path := filepath.Join(s.root.activeDir(p), standbyName)
	text, err := os.ReadFile(path)
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	if err != nil {
		return err
	}
	sb := &standby{}
	if err := json.Unmarshal(text, sb); err != nil {
		return fmt.Errorf("%s: %w", path, err)
	}
	sb.reservation = s.stateOf(p).reservation(sb.Move)
	size, err := sizeOf(s.stateOf(p).files(sb.record()).data)
	s.addStandby(s.stateOf(p), sb, size)
	return err
}

// retireStandby stops the standby, if there is one, and turns it into an ordinary staged copy. It deletes no data (I9).
// The caller holds ps.opMu.
func (s *Store) retireStandby(ps *partitionState) error {
	sb := ps.standby.Load()
	if sb == nil {
		return nil
	}
	sb.detached, sb.proven = true, false
	if err := s.stopStandby(ps, sb); err != nil {
		return fmt.Errorf("stop the standby of %s: %w", sb.Name, err)
	}
	dir := s.root.dir(ps.p, staged(sb.Move))
	if err := rename(ps.activeDir(), dir); err != nil {
		return err
	}
	s.names.release(sb.Name, ps.p)
	ps.standby.Store(nil)
	return removeStandbyMarker(dir)
}

// stopStandby stops a standby and fences its chosen path, unless something else has taken that path.
func (s *Store) stopStandby(ps *partitionState, sb *standby) error {
	if left, err := s.takeovers.leaveIfTakenOver(ps, sb.reservation); left {
		return err
	}
	ctx, cancel := s.driverContext()
	defer cancel()
	// An external driver knows partitions by name, and a newer topic may have taken this one since a restart.
	if s.opts.Starts || !s.names.takenByOther(sb.Name, ps.p) {
		if err := s.opts.Driver.Close(ctx, ps.partition(sb.record())); err != nil {
			return err
		}
	}
	if sb.reservation == nil {
		return nil
	}
	if err := sb.reservation.fence(); err != nil {
		return err
	}
	return s.units.undoArrival(sb.reservation.Path)
}

// holdsStandby reports whether the copy at a location is a standby.
func (ps *partitionState) holdsStandby(where copyLocation) bool {
	sb := ps.standby.Load()
	return sb != nil && where == staged(sb.Move)
}

func removeStandbyMarker(dir string) error {
	return destroy.RemoveAll(filepath.Join(dir, standbyName), ownMetadata)
}

// ProveStandby implements store.Replicating. Invariant I5.
func (s *Store) ProveStandby(
	ctx context.Context, p cluster.PartitionID, move cluster.MoveID, final store.Replication,
) error {
	d, err := s.replicator()
	if err != nil {
		return err
	}
	ps := s.locked(p)
	defer ps.opMu.Unlock()
	sb := ps.standby.Load()
	if sb == nil || sb.Move != move || sb.detached {
		return cluster.NotFound("partition %s has no standby of move %d", p, move)
	}
	if final.Position == 0 && sb.position > 0 { // any standby would satisfy a zero position
		return fmt.Errorf("the driver's Cutover of %s reported no position, but the standby has reached %d",
			sb.Name, sb.position)
	}
	sb.detached = true
	ctx, done := ps.calls.during(ctx, move)
	defer done()
	want := driver.Final{Position: final.Position, History: final.History, Spec: final.Spec}
	if err := d.Prove(ctx, ps.partition(sb.record()), want); err != nil {
		return fmt.Errorf("prove position %d on the standby of %s: %w", final.Position, sb.Name, err)
	}
	if sb.arrival, err = s.auditor.recordInventory(ctx, ps, sb.record()); err != nil {
		return fmt.Errorf("take the inventory of the standby of %s: %w", sb.Name, err)
	}
	sb.proven = true
	return nil
}

// InstallStandby implements store.Replicating. Invariant I1: it does not promote, and Open refuses a pending copy.
func (s *Store) InstallStandby(p cluster.PartitionID, pending store.Pending) error {
	ps := s.locked(p)
	defer ps.opMu.Unlock()
	sb := ps.standby.Load()
	if sb == nil || sb.Move != pending.MoveID || !sb.proven {
		return cluster.Errorf(cluster.ReasonBug, "partition %s has no proven standby of move %d", p, pending.MoveID)
	}
	r := sb.record()
	r.Pending, r.Arrival, r.Replaced = &pending, sb.arrival, cluster.MoveID(ps.replaced.Load())
	if err := r.write(s.root.activeDir(p)); err != nil {
		return fmt.Errorf("install partition %s: %w", p, err)
	}
	ps.source.forgetListing()
	ps.standby.Store(nil)
	ps.relocate(staged(sb.Move), activeLocation, &copyInfo{record: r, bytes: ps.at(staged(sb.Move)).bytes})
	ps.transition(onClosed, nil)
	return removeStandbyMarker(s.root.activeDir(p))
}
