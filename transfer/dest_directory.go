package transfer

import (
	"context"
	"fmt"

	"github.com/dustin/go-humanize"

	"github.com/naradctl/naradctl-plane/internal/cluster"
	"github.com/naradctl/naradctl-plane/internal/extension"
	"github.com/naradctl/naradctl-plane/transfer/store"
)

// preflightAt runs the destination's checks for a dry run, and returns where the copy would be, if that is known.
func preflightAt(
	ctx context.Context, st *extension.Abilities, p cluster.PartitionID, offer store.Offer, dir string,
) (plan store.Plan, where string, err error) {
	if st.Placing == nil {
		plan, err = st.Replicating.Preflight(ctx, p, offer)
		return plan, "", err
	}
	if where = dir; dir == "" {
		where = st.Placing.ManagedDirectory(p)
	}
	plan, err = st.Placing.PreflightAt(ctx, p, offer, dir)
	return plan, where, err
}

// forecastSpace checks the free space for a dry run with the directory dir, whose copy would be at where.
func (m *Mover) forecastSpace(p cluster.PartitionID, size cluster.Bytes, dir, where string) error {
	if m.Busy(p) {
		return nil // the running move has already taken some of the space
	}
	if topic, _ := m.topicOf(p); m.holder.Room == nil || dir == topic.Directory {
		return m.checkFreeSpace(p, m.netOfReclaimable(p, size))
	}
	// The node expects the partition on another disk.
	room, err := m.holder.Room.RoomAt(where)
	if err != nil {
		return fmt.Errorf("measure the free space for %s: %w", where, err)
	}
	if size > room {
		return fmt.Errorf("%w for %s: needs %s, has %s", errNoSpace, where, humanize.IBytes(uint64(size)),
			humanize.IBytes(uint64(room)))
	}
	return nil
}
