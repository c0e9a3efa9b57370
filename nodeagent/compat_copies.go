package nodeagent

import (
	"context"

	"google.golang.org/protobuf/proto"

	"github.com/naradctl/naradctl-plane/internal/cluster"
	"github.com/naradctl/naradctl-plane/internal/copies"
	planev1 "github.com/naradctl/naradctl-plane/proto/naradplane/v1"
	"github.com/naradctl/naradctl-plane/transfer"
	"github.com/naradctl/naradctl-plane/transfer/store"
)

// WhyAside returns the reason for retaining a copy, or "" if the copy is not retained. permanent means that only an
// operator can discard the copy. move and m are the outcome and the marker of the copy's latest outbound move; both may
// be nil. WhyAside is a pure function.
func WhyAside(s Situation, c store.Copy, m *transfer.Marker, move *cluster.Outcome) (why string, permanent bool) {
	s.Synced = true
	f := s.view().Of(s.Self, c)
	d := &f.Departure
	if d.Outcome.Value = move; move != nil {
		d.Destination = move.Destination
	}
	if m != nil && move != nil {
		d.Audit.Value = cluster.Audit{State: m.Audit, Detail: m.AuditDetail}
		d.Salvaged.Value, d.Restored.Value, d.Damage.Value = m.Salvaged, m.SalvageAt > 0, m.Damage
	}
	if v := copies.Judge(f); v.Kind != copies.Undecided {
		return v.Reason, v.Kept
	}
	return "", false
}

// MayDiscard reports whether an operator may delete a retained copy, and if not, why. v must come from a linearizable
// read.
func MayDiscard(v transfer.MoveView, self cluster.NodeID, c store.Copy) (ok bool, why string) {
	why = copies.Judge(viewForAnswers(v).Of(self, c)).Refusal
	return why == "", why
}

// MayRemove reports whether a quarantined copy may be deleted because its topic is gone, and if not, why.
func MayRemove(v transfer.MoveView) (ok bool, why string) {
	return mayDelete(viewForAnswers(v).Of("", store.Copy{Place: store.Quarantined}))
}

// MayDropStaging reports whether a staged copy without data may be deleted, and if not, why. v must come from a
// linearizable read of its move.
func MayDropStaging(v transfer.MoveView) (ok bool, why string) {
	if v.Current {
		return false, "its move is current"
	}
	f := viewForAnswers(v).Of("", store.Copy{Place: store.Staged})
	f.Arrival.Move.Value = 1
	return mayDelete(f)
}

// presumedDeleted is the Absence that the released API assumes for every missing topic.
var presumedDeleted = cluster.Absence{Fate: cluster.FatePresumedDeleted}

// viewForAnswers converts a MoveView that a caller of the released API has supplied. The agent did not read that view
// itself, so a verdict on the result carries no permit to delete a copy.
func viewForAnswers(read transfer.MoveView) copies.View {
	if read.Assignment == nil {
		return copies.View{}.WithAbsence(presumedDeleted, false)
	}
	return copies.View{
		Topic: copies.Exists, Assignment: read.Assignment, OwnerDamaged: copies.Known(read.OwnerDamaged),
		OwnerAlive: read.Owner != nil && read.Owner.Status == cluster.NodeAlive,
	}
}

// absence returns what became of a missing topic. If f.Absence is nil, as it can be in another program's Performer, the
// topic is presumed deleted.
func (f *Performer) absence(ctx context.Context, id cluster.TopicID) (cluster.Absence, error) {
	if f.Absence == nil {
		return presumedDeleted, nil
	}
	return f.Absence(ctx, id)
}

func mayDelete(f copies.Facts) (ok bool, why string) {
	if v := copies.Judge(f); v.Step != copies.Delete {
		return false, v.Reason
	}
	return true, ""
}

// maxLegacyOrphans is the limit of HeartbeatRequest.orphans.
const maxLegacyOrphans = 5

// fillLegacyCopies repeats a heartbeat's copies in the fields that controllers before 0.5 read. Copies of released
// topics come last, because they need no attention.
func fillLegacyCopies(req *planev1.HeartbeatRequest) {
	var orphans, released []*planev1.OrphanedData
	for _, c := range req.GetCopies().GetNamed() {
		kind := copies.Kind(c.GetKind())
		switch {
		case kind == copies.Orphaned:
			orphans = append(orphans, &planev1.OrphanedData{Copy: c})
		case kind == copies.Released:
			released = append(released, &planev1.OrphanedData{Copy: c, Released: true})
		case kind == copies.Diverged && c.GetActive():
			stray := proto.CloneOf(c)
			stray.Reason = "" // which is how they recognize it
			orphans = append(orphans, &planev1.OrphanedData{Copy: stray})
		}
		if c.GetRescued() || kind == copies.Abandoned {
			req.RescuedCopies = append(req.RescuedCopies, c)
		}
	}
	orphans = append(orphans, released...)
	req.Orphans, req.OrphanCount = orphans[:min(len(orphans), maxLegacyOrphans)], uint32(len(orphans))
}
