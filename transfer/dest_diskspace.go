package transfer

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/dustin/go-humanize"
	"go.uber.org/zap"

	"github.com/naradctl/naradctl-plane/internal/cluster"
	"github.com/naradctl/naradctl-plane/transfer/store"
)

// Holder retains some old copies beyond the grace period, and gives them up when their disk space is needed. It is safe
// for concurrent use.
type Holder interface {
	// Hold returns how much longer a source's copy is retained. If that time was cut short, evicted is the reason.
	Hold(c store.Copy) (left time.Duration, evicted string)
	// Reclaimable returns how much space MakeRoom can free for a move of p to this node.
	Reclaimable(p cluster.PartitionID) cluster.Bytes
	// MakeRoom evicts old copies until a move of p can add bytes. It waits briefly if the bytes do not fit yet.
	MakeRoom(ctx context.Context, p cluster.PartitionID, bytes cluster.Bytes)
}

// Disks tells a Mover about a node whose partitions arrive on different disks. It is safe for concurrent use.
type Disks interface {
	// Free returns the free bytes on the disk that receives p.
	Free(p cluster.PartitionID) (cluster.Bytes, error)
	// Shared reports whether two partitions arrive on the same disk.
	Shared(p, q cluster.PartitionID) bool
}

// singleDisk adapts the function FreeDisk of a Mover's configuration.
type singleDisk func() (cluster.Bytes, error)

func (free singleDisk) Free(cluster.PartitionID) (cluster.Bytes, error) { return free() }
func (singleDisk) Shared(_, _ cluster.PartitionID) bool                 { return true }

// disks returns the configured disks, or nil if free space is not checked.
func (m *Mover) disks() Disks {
	if m.cfg.Disks == nil && m.cfg.FreeDisk != nil {
		return singleDisk(m.cfg.FreeDisk)
	}
	return m.cfg.Disks
}

// makeRoom evicts retained copies to free space for a move's missing bytes, and fails if the bytes still do not fit.
// The error is errAwaitsSpace if deleting old copies will free enough.
func (m *Mover) makeRoom(ctx context.Context, p cluster.PartitionID, missing cluster.Bytes) error {
	if m.cfg.Holder != nil && missing > 0 {
		m.cfg.Holder.MakeRoom(ctx, p, missing+m.reservedBytes(p))
	}
	err := m.checkFreeSpace(p, missing)
	if errors.Is(err, errNoSpace) {
		m.shortages.Add(1) // makes parked copies give up their space
	}
	if errors.Is(err, errNoSpace) && m.checkFreeSpace(p, m.netOfReclaimable(p, missing)) == nil {
		return errAwaitsSpace
	}
	return err
}

// errAwaitsSpace means that a copy will fit once old copies are deleted. The move does not count as blocked, because no
// operator has to act.
var errAwaitsSpace = errors.New("waiting for the deletion of old copies, which takes at least reclaim_after")

// netOfReclaimable returns the free space that a move of p needs, less the space that evicting old copies can free.
func (m *Mover) netOfReclaimable(p cluster.PartitionID, bytes cluster.Bytes) cluster.Bytes {
	if m.cfg.Holder == nil {
		return bytes
	}
	return bytes - min(bytes, m.cfg.Holder.Reclaimable(p))
}

var errNoSpace = errors.New("not enough free space")

// checkFreeSpace returns an error if the missing bytes do not fit on the disk, allowing for other copies in progress.
func (m *Mover) checkFreeSpace(p cluster.PartitionID, missing cluster.Bytes) error {
	if m.disks() == nil || missing == 0 {
		return nil
	}
	free, err := m.disks().Free(p)
	if err != nil {
		return fmt.Errorf("measure free disk: %w", err)
	}
	others := m.reservedBytes(p)
	if missing <= free-min(others, free) {
		return nil
	}
	err = fmt.Errorf("%w: needs %s, has %s", errNoSpace, humanize.IBytes(uint64(missing)),
		humanize.IBytes(uint64(free)))
	if others > 0 {
		err = fmt.Errorf("%w, of which other copies need %s", err, humanize.IBytes(uint64(others)))
	}
	return err
}

// diskFullMessage returns the message for an ENOSPC error, with the required and the available space.
func (r *run) diskFullMessage(err error) string {
	if r.m.disks() == nil {
		return err.Error()
	}
	if r.progress().Lag == 0 { // all data has arrived, and the error says what else does not fit
		return fmt.Sprintf("%v: %v", errNoSpace, err)
	}
	free, ferr := r.m.disks().Free(r.p)
	if ferr != nil {
		return errors.Join(err, ferr).Error()
	}
	r.log.Warn("the disk is full", zap.Error(err))
	return fmt.Sprintf("%v: needs %s, has %s", errNoSpace, humanize.IBytes(uint64(r.progress().Lag)),
		humanize.IBytes(uint64(free)))
}
