package fsm

import (
	"fmt"
	"slices"

	"github.com/naradctl/naradctl-plane/internal/cluster"
	"github.com/naradctl/naradctl-plane/internal/cmdline"
	storagev1 "github.com/naradctl/naradctl-plane/proto/naradplane/storage/v1"
)

// A held move is granted no handoff, so no agent of any version can freeze the partition. A move starts out held if the
// topic or the partition has ManualCutover. A cutover request releases only the current move: a replacement move is
// held again.

// withHold returns a with CutoverHeld set if the move that c starts must wait for an operator's cutover. An explicit
// choice in c overrides the settings of the partition and the topic.
func (st *state) withHold(a cluster.Assignment, c *storagev1.SetTarget) cluster.Assignment {
	if c.ManualCutover != nil {
		a.ManualCutover, a.CutoverHeld = c.GetManualCutover(), c.GetManualCutover()
		return a
	}
	a.CutoverHeld = a.ManualCutover || st.topics[a.Partition.Topic].ManualCutover
	return a
}

// otherCutover explains the refusal of a request that repeats the current move with another choice of cutover.
func (st *state) otherCutover(a cluster.Assignment, c *storagev1.SetTarget) *cluster.Error {
	name := st.partitionName(a.Partition)
	switch {
	case !a.Moving() || c.GetTarget() != string(a.Target) || c.Directory != nil && *c.Directory != a.TargetDirectory,
		c.ManualCutover == nil || c.GetManualCutover() == a.CutoverHeld:
		return nil
	case a.CutoverHeld:
		return cluster.Invalid("cutover", "%s is already moving to %s with a manual cutover: complete it with %q",
			name, a.Target, cmdline.MoveCutover.With(name))
	}
	return cluster.Invalid("cutover", "%s is already moving to %s, and that move does not wait for a cutover: run "+
		"%q, and start it again", name, a.Target, cmdline.MoveCancel.With(name))
}

// cutOverMove releases a held move. The result's value is 1 if the move was held.
func (st *state) cutOverMove(c *storagev1.CutOverMove, a cluster.Assignment) Result {
	if move := cluster.MoveID(c.GetMoveId()); !a.Moving() || a.MoveID != move {
		return st.mismatch(a, move)
	}
	if !a.CutoverHeld {
		return Result{Assignment: &a}
	}
	a = st.setHeld(a, false)
	st.event(cluster.EventCutoverRequested, st.partitionName(a.Partition), "",
		fmt.Sprintf("move %d from %s to %s", a.MoveID, a.Owner, a.Target), a.Owner, a.Target)
	return Result{Value: 1, Assignment: &a}
}

func (st *state) setHeld(a cluster.Assignment, held bool) cluster.Assignment {
	a.CutoverHeld = held
	a.Epoch++
	st.putAssignment(a)
	return a
}

// applyTopicCutover holds or releases a topic's moves after its setting has changed. A live grant may still flip.
func (st *state) applyTopicCutover(t cluster.Topic) {
	for _, a := range slices.Clone(st.assignments[t.ID]) {
		// An operator's choice for one partition outlasts the topic's. A stranded service is down until it has moved.
		if a.Moving() && !a.ManualCutover && !a.Failure.Stranded && a.CutoverHeld != t.ManualCutover {
			st.setHeld(a, t.ManualCutover)
		}
	}
}

// heldBack returns the refusal of a handoff of a held move. An older destination shows it as the move's error.
func (st *state) heldBack(a cluster.Assignment) *cluster.Error {
	err := cluster.Blocked("the cutover is manual",
		"move %d of %s waits for an operator: run %q", a.MoveID, st.partitionName(a.Partition),
		cmdline.MoveCutover.With(st.partitionName(a.Partition)))
	err.Field = cluster.HeldField
	return err
}

// keepManualCutover adopts a manual cutover that a node knows for a topic after a restore. Otherwise a backup from
// before that setting would let a drain pause the service unannounced.
func (st *state) keepManualCutover(from cluster.NodeID, claimed cluster.Topic) {
	t, ok := st.topics[claimed.ID]
	if !ok || t.ManualCutover || !claimed.ManualCutover {
		return
	}
	t.ManualCutover = true
	st.putTopic(t)
	st.applyTopicCutover(t)
	st.event(cluster.EventTopicUpdated, t.Name, "the node had a manual cutover, unlike the restored backup",
		"cutover: auto → manual", from)
}
