package cli

import (
	"fmt"
	"time"

	"github.com/naradctl/naradctl-plane/internal/cmdline"
	"github.com/naradctl/naradctl-plane/internal/reporttext"
	planev1 "github.com/naradctl/naradctl-plane/proto/naradplane/v1"
)

// showDrain reports the stage of each draining node, and what the nodes wait for.
func showDrain(p *progress, nodes []*planev1.Member) {
	var stages []stage
	var left int64
	owned := 0
	slowest := nodes[0].GetDrain()
	for _, m := range nodes {
		id := m.GetNode().GetNodeId()
		s := drainStage(m)
		stages = append(stages, stage{id + ": " + s.text, s.figures})
		left += int64(max(m.GetDrain().GetRemainingBytes(), m.GetIngressBytes()))
		owned += int(m.GetOwned())
		// One drain without an estimate leaves the whole without one.
		if eta := m.GetDrain().GetEta(); eta == nil ||
			slowest.GetEta() != nil && eta.AsDuration() > slowest.GetEta().AsDuration() {
			slowest = m.GetDrain()
		}
	}
	summary := stages[0]
	if len(nodes) > 1 && owned > 0 {
		summary = stage{plural(owned, "partition") + " left to move", timeLeft(slowest)}
	}
	p.steps(left, summary, stages)
	p.notify(blockerNotices(p, nodes)...)
}

// blockerNotices lists what the nodes need an operator for. If a node's partitions have stopped moving, the list also
// has the blockers that normally clear automatically, because they may wait for a faulty host.
func blockerNotices(p *progress, nodes []*planev1.Member) (notices []string) {
	var waits []string
	for _, m := range nodes {
		lingers := p.lasts(fmt.Sprint(memberName(m), " owns ", m.GetOwned()))
		for _, b := range m.GetDrainBlockers() {
			switch {
			case !b.GetAct():
				if lingers && mayHoldUp(m, b) {
					waits = append(waits, memberName(m)+" is waiting: "+b.GetText())
				}
			case b.GetPartition() != nil:
				notices = append(notices, memberName(m)+" waits for "+b.GetText())
			default:
				notices = append(notices, memberName(m)+" is blocked: "+b.GetText())
			}
		}
	}
	if more := len(notices) - shownBlockers; more > 0 {
		notices = append(notices[:shownBlockers], fmt.Sprintf("more blockers: %d", more))
	}
	return append(notices, waits...)
}

// mayHoldUp reports whether a blocker can be the reason why a drain does not advance. While partitions are left to
// move, most blockers come and go.
func mayHoldUp(m *planev1.Member, b *planev1.DrainBlocker) bool {
	return m.GetOwned() == 0 || !m.GetNode().GetDraining() ||
		b.GetReason() == "move_stalled" || b.GetReason() == "not_reported"
}

// drainStage returns the first thing that a draining node still has to do.
func drainStage(m *planev1.Member) stage {
	if owned := int(m.GetOwned()); owned > 0 {
		return stage{plural(owned, "partition") + " left to move", copyFigures(m.GetDrain())}
	}
	waitsFor := map[reporttext.Cause]bool{}
	for _, b := range m.GetDrainBlockers() {
		waitsFor[reporttext.Cause(b.GetReason())] = true
	}
	switch {
	case m.GetInbound() > 0:
		return stage{text: "waiting for its incoming moves to end"}
	case waitsFor[reporttext.OwnerUnconfirmed]:
		return stage{text: "waiting for the new owners to confirm their copies"}
	case m.GetUnopened() > 0:
		return stage{text: "waiting for the new owners to serve its partitions"}
	case waitsFor["not_salvaged"]:
		return stage{text: "waiting for its old copies to be recovered or deleted"}
	case m.GetIngressRecords() > 0:
		return stage{"delivering its queued records", fmt.Sprintf("%d left", m.GetIngressRecords())}
	case waitsFor[reporttext.Auditing]:
		return stage{text: "comparing the moved data with its own copies"}
	case waitsFor[reporttext.NodeDead]:
		return stage{text: "its agent is down, so its queued records are unknown"}
	case m.GetQuarantined() > 0 && !m.GetNode().GetEvacuating():
		list := "see: " + cmdline.PartitionCopies.With("--from", m.GetNode().GetNodeId()).String()
		return stage{"waiting for its old copies to be recovered or deleted", list}
	}
	return stage{text: "all partitions have moved; waiting for its agent to finish"}
}

// copyFigures summarizes what is known about the rest of a drain. "cluster members" shows the basis of the estimate.
func copyFigures(e *planev1.Estimate) string {
	if e.GetRemainingBytes() == 0 {
		return "" // the sizes may not have been reported yet
	}
	qualifier := "~" // the sizes are those of the last heartbeat
	if e.GetSizeUnknown() {
		qualifier = "at least "
	}
	text := qualifier + size(e.GetRemainingBytes())
	if rate := e.GetBytesPerSecond(); rate > 0 {
		text += " at " + size(rate) + "/s"
	}
	if left := timeLeft(e); left != "" {
		text += ", " + left
	}
	return text
}

// timeLeft formats an estimate's time, or returns "" if it has none.
func timeLeft(e *planev1.Estimate) string {
	if e.GetEta() == nil {
		return ""
	}
	left := max(e.GetEta().AsDuration(), time.Second).Round(time.Second).String()
	if e.GetEtaAtLeast() {
		return "at least " + left
	}
	return "about " + left
}
