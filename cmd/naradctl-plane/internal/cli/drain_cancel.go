package cli

import (
	"context"
	"fmt"
	"io"
	"slices"

	"github.com/naradctl/naradctl-plane/internal/cluster"
	"github.com/naradctl/naradctl-plane/internal/cmdline"
	planev1 "github.com/naradctl/naradctl-plane/proto/naradplane/v1"
)

// runningDrain is a decommission or an evacuation just before it is cancelled.
type runningDrain struct {
	node *planev1.Node
	// moves are those in flight from the node.
	moves []*planev1.Assignment
}

// cancelDrain calls cancel, and reports on stderr what has become of the moves off a node, if it was being drained. The
// report is read from the cluster, so it is also true of controllers that cancel no moves.
func (a *app) cancelDrain(ctx context.Context, id string, cancel func() error) error {
	drain := a.findDrain(ctx, id)
	if err := cancel(); err != nil || drain == nil {
		return err
	}
	list, err := a.moves(ctx, true, watchedHistory)
	if err != nil {
		cmdline.Fprintf(a.stderr, "warning: cannot tell which moves were cancelled (see: %s): %v\n",
			cmdline.Moves.With("--history"), err)
		return nil
	}
	drain.report(a.stderr, list)
	return nil
}

// findDrain returns nil unless a node's drain is unfinished. A failed lookup must not prevent the cancellation.
func (a *app) findDrain(ctx context.Context, id string) *runningDrain {
	member, _ := a.findMember(ctx, id)
	if !member.GetNode().GetDraining() || member.GetNode().GetEvacuating() && member.GetOwned() == 0 {
		return nil
	}
	drain := &runningDrain{node: member.GetNode()}
	list, _ := a.moves(ctx, false, 0)
	for _, m := range list.GetMoves() {
		if m.GetAssignment().GetOwner() == id {
			drain.moves = append(drain.moves, m.GetAssignment())
		}
	}
	return drain
}

// report lists the moves that continue, that came too far to be cancelled, and that were cancelled.
func (d *runningDrain) report(w io.Writer, after *planev1.ListMovesResponse) {
	id := d.node.GetNodeId()
	var continuing, late, cancelled []string
	for _, m := range after.GetMoves() {
		if as := m.GetAssignment(); as.GetOwner() == id {
			why := as.GetReason()
			if cluster.OriginOf(why) == cluster.ByOperator {
				why = "an operator started it"
			}
			continuing = append(continuing, fmt.Sprintf(
				"the move of %s to %s continues (%s); to cancel it: %s", partitionName(as.GetPartition()),
				as.GetTarget(), why, cmdline.MoveCancel.With(partitionName(as.GetPartition()))))
		}
	}
	for _, r := range after.GetHistory() {
		name := partitionName(r.GetPartition())
		inFlight := slices.ContainsFunc(d.moves, func(m *planev1.Assignment) bool {
			return m.GetMoveId() == r.GetMoveId()
		})
		switch ended := r.GetKind() == planev1.OutcomeKind_OUTCOME_KIND_CANCELLED; {
		case ended && inFlight:
			cancelled = append(cancelled, fmt.Sprintf("cancelled the move of %s to %s", name, r.GetDestination()))
		case ended || r.GetSource() != id || !inFlight && r.GetMoveId() < d.node.GetDrainRevision():
		case d.node.GetMaintenance(): // nothing can move back yet
			late = append(late, fmt.Sprintf("too late to cancel: %s has moved to %s", name, r.GetDestination()))
		default:
			late = append(late, fmt.Sprintf(
				"too late to cancel: %s has moved to %s; to move it back: %s", name, r.GetDestination(),
				cmdline.MoveStart.With(name, "--to", id)))
		}
	}
	for _, lines := range [][]string{cancelled, late, continuing} {
		for _, line := range lines[:min(len(lines), shownBlockers)] {
			cmdline.Fprintln(w, line)
		}
		if more := len(lines) - shownBlockers; more > 0 {
			cmdline.Fprintf(w, "  and %d more (see: %s)\n", more, cmdline.Moves.With("--history"))
		}
	}
}
