package fsm

import (
	"slices"

	"github.com/naradctl/naradctl-plane/internal/cluster"
	"github.com/naradctl/naradctl-plane/internal/feature"
	storagev1 "github.com/naradctl/naradctl-plane/proto/naradplane/storage/v1"
)

// A backup holds the outcomes of the moves whose old copies still existed, for a day in the case of adopted data. Each
// flipped outcome states that the owner's copy descends from the old one. A restore can make that false.

// salvageUnrelatedCopies turns each flip in the backup into a forced promotion, unless the confirmed copy top descends
// from that flip. The flip's source then salvages the old copy of a log, or retains the old copy of a service. top may
// be nil.
//
// Invariant I9: otherwise those copies would be reclaimed, although they may have data that the owner lacks.
func (st *state) salvageUnrelatedCopies(a cluster.Assignment, top *storagev1.ClaimRecord) {
	if !st.has(feature.UnrelatedCopySalvage) {
		return
	}
	inherited := cluster.MoveID(top.GetIdentity())
	if st.topics[a.Partition.Topic].Store != "" {
		inherited = st.newestInheritedFlip(a.Partition, inherited)
	}
	for _, o := range st.outcomesOf(a.Partition, func(o cluster.Outcome) bool {
		return o.Kind == cluster.OutcomeFlipped && o.MoveID > inherited
	}) {
		o.Kind, o.Opened, o.Epoch = cluster.OutcomeForced, false, a.OwnerEpoch
		st.putOutcome(o)
	}
}

// newestInheritedFlip follows the claims' markers from a copy back to a flip that the backup knows, and returns that
// move or zero. A higher identity does not prove descent, because "store replace" may have created the copy.
func (st *state) newestInheritedFlip(p cluster.PartitionID, identity cluster.MoveID) cluster.MoveID {
	claims := st.claimsOf(p)
	for st.outcomes[outcomeKey{p, identity}].Kind != cluster.OutcomeFlipped {
		i := slices.IndexFunc(claims, func(c *storagev1.ClaimRecord) bool {
			return c.GetIdentity() < uint64(identity) && newestMarker(c).GetMoveId() == uint64(identity)
		})
		if i < 0 {
			return 0
		}
		identity = cluster.MoveID(claims[i].GetIdentity())
	}
	return identity
}
