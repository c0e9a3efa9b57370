package cluster

import "fmt"

// Gate is a precondition of a forced promotion.
type Gate string

// The gates that the destination of a move reports.
const (
	GateReached      Gate = "reached"      // the source has responded during this move
	GateIncarnation  Gate = "incarnation"  // the copy is from the source's last incarnation
	GateCompleteness Gate = "completeness" // the copy has every record that the source acknowledged
)

// The gates that appear only in the controllers' refusals.
const (
	GateSourceDead        Gate = "source_dead"
	GateSourceIncarnation Gate = "source_incarnation" // as GateIncarnation
	GateMaintenance       Gate = "maintenance"        // the source is not in maintenance
)

// Promotion holds the facts that decide whether a log's copy may be promoted without its source. The controllers'
// decision and every announcement of a promotion use these facts, and therefore agree.
type Promotion struct {
	Source Node
	// DeadHWM is the partition's high watermark in the source's last report.
	DeadHWM Offset
	// The copy was made from the source's Incarnation, and ends at End. ReadHWM is the highest high watermark that
	// the destination has read.
	Incarnation  Incarnation
	End, ReadHWM Offset
	AcceptLoss   bool
}

// Missing counts the acknowledged records that the copy is known to lack.
func (p Promotion) Missing() uint64 { return uint64(max(p.ReadHWM, p.DeadHWM, p.End) - p.End) }

// Refusal returns the first closed gate and its reason, or "" if the copy may be promoted.
func (p Promotion) Refusal() (gate Gate, reason string) {
	source := p.Source
	switch {
	// Invariant I10: the source must be dead, in the same incarnation that the copy was made from.
	case source.Status != NodeDead:
		return GateSourceDead, fmt.Sprintf("its owner %s is alive with incarnation %d", source.ID, source.Incarnation)
	case source.Incarnation != p.Incarnation:
		return GateSourceIncarnation, fmt.Sprintf("its owner %s died as incarnation %d, the copy is from %d",
			source.ID, source.Incarnation, p.Incarnation)
	case source.Maintenance:
		return GateMaintenance, fmt.Sprintf("its owner %s is in maintenance", source.ID)
	case p.AcceptLoss:
	case source.DeadHWMsUnknown: // a new leader that never heard from the node does not know what it acknowledged
		return GateCompleteness, fmt.Sprintf("the copy ends at offset %d, and the high watermark of owner %s was "+
			"unknown to the controller that declared it dead", p.End, source.ID)
	case p.Missing() > 0:
		return GateCompleteness, fmt.Sprintf(
			"the copy ends at offset %d, the last known high watermark is %d: %d records may be missing",
			p.End, max(p.ReadHWM, p.DeadHWM), p.Missing())
	}
	return "", ""
}

// DeadHWM returns a partition's high watermark in the last report of a dead node, or zero.
func (n Node) DeadHWM(p PartitionID) (hwm Offset) {
	for _, h := range n.DeadHWMs {
		if h.Partition == p {
			hwm = max(hwm, h.Offset)
		}
	}
	return hwm
}
