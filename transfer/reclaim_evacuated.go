package transfer

import (
	"slices"
	"time"

	"github.com/naradctl/naradctl-plane/transfer/store"
)

// An evacuated node keeps its audited old copies, so that the returning moves send only what has changed. The watch
// omits the partitions that have left the node, so the Reclaimer reads their home from the controllers.

// returnPoll is the shortest interval at which a copy that waits for its partition's return is judged again. The return
// and an eviction do not wait for it.
const returnPoll = 5 * time.Second

// observeHome notes whether a marker's partition will return to this node by a move that reads old copies.
func (r *Reclaimer) observeHome(m Marker, v MoveView) {
	st := r.abilitiesOf(m.Partition).OldCopies
	returning := st != nil && !st.MovesWarm() && v.Assignment != nil && v.Assignment.Home == r.ID
	r.audits.update(m, func(p *auditProgress) { p.returning = returning })
}

// Returning reports whether c is the old copy of an evacuated partition that will return to this node. It does no I/O.
func (r *Reclaimer) Returning(c store.Copy) bool {
	return slices.ContainsFunc(r.source.MarkersOf(c.Partition), func(m Marker) bool {
		return m.Identity == c.Identity && r.audits.get(m).returning
	})
}
