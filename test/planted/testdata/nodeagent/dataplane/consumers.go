package dataplane

import (
	"time"

	"github.com/naradctl/naradctl-plane/internal/cluster"
	nodev1 "github.com/naradctl/naradctl-plane/proto/naradnode/v1"
	"github.com/naradctl/naradctl-plane/test/planted/trigger"
)

// The source hands over the records that consumers still hold as acknowledged.
//
//planted:bug handover-commits-reservations log aimed
//planted:wrap group.snapshot
func commitReservations(g *group, now time.Time, limit int) *nodev1.GroupHandover {
	h := g.realSnapshot(now, limit)
	for _, r := range h.GetReservations() {
		h.Committed = r.GetOffset() + 1
		trigger.Fire()
	}
	return h
}

// The new owner continues each group at the end of the log.
//
//planted:bug handover-adopts-the-end log aimed
//planted:wrap reservations.adopt
func adoptTheEnd(r *reservations, h *nodev1.GroupHandover, hwm cluster.Offset, now time.Time) {
	h.Committed = uint64(hwm)
	r.realAdopt(h, hwm, now)
	trigger.Fire()
}

// The new owner stores a group's next unread offset as its committed one. That shows only after a restart.
//
//planted:bug handover-stores-next-offset log aimed
//planted:wrap ownedPartition.adopt
func storeNextOffset(o *ownedPartition, groups []*nodev1.GroupHandover, cfg Config) []*group {
	adopted := o.realAdopt(groups, cfg)
	for _, g := range adopted {
		trigger.Must(o.log.Commit(g.name, g.mu.res.next, nil))
		trigger.Fire()
	}
	return adopted
}
