package report

import (
	"fmt"
	"slices"

	"github.com/naradctl/naradctl-plane/controller/internal/liveness"
	"github.com/naradctl/naradctl-plane/controller/internal/snapshot"
	"github.com/naradctl/naradctl-plane/internal/cluster"
	"github.com/naradctl/naradctl-plane/internal/cmdline"
)

// trickle is the rate, in bytes per second, that keepalives and failing reconnections can account for.
const trickle = 16 << 10

// stallText explains why a move makes no headway. The text contains no measurements, because the commands that wait for
// a move print each new text.
func stallText(c *snapshot.Cluster, a cluster.Assignment) string {
	stall, _ := c.Live.Sessions[a.Target].Stall(a)
	if !stall.Idle {
		limit := "the network or the disks limit the copy: reduce the writes"
		switch {
		case isPaced(c, a):
			limit = "the copy is paced: reduce the writes, or disable pacing"
		case isThrottled(c, a):
			limit = fmt.Sprintf("copy_rate_per_node limits the copy to %s/s: reduce the writes, or raise that setting",
				size(c.Settings.CopyRatePerNode))
		case stall.CopyRate < trickle:
			return fmt.Sprintf("almost no data has arrived from %s for over %s: check the network, and the logs on %s",
				a.Owner, liveness.HeadwayWindow, a.Target)
		}
		return "the partition is written faster than it is copied, and " + limit
	}
	text := fmt.Sprintf("no data has arrived from %s for over %s", a.Owner, liveness.HeadwayWindow)
	switch p, _ := c.Live.Progress(a); {
	case p.LastError != "":
		return text + ": " + p.LastError
	case p.Total == 0:
		text += ": unless that node is still listing many files,"
	case p.Warm && p.Done > 0:
		text += ": unless the standby is still verifying or loading its copy,"
	default:
		text += ":"
	}
	return text + " check the disks of both nodes, and that large packets pass between them (MTU)"
}

// stallRemedy returns the command that lets a copy overtake the writes, or "" if no setting slows it down.
func stallRemedy(c *snapshot.Cluster, a cluster.Assignment) cmdline.Command {
	switch stall, _ := c.Live.Sessions[a.Target].Stall(a); {
	case stall.Idle:
	case isPaced(c, a):
		return cmdline.SettingsSet.With("pacing_disabled=true")
	case isThrottled(c, a):
		// The move gets only a part of the limit, and that part should be twice the write rate. Doubling keeps the
		// advice the same while the measurements vary.
		limit := c.Settings.CopyRatePerNode
		for part := max(1, min(stall.CopyRate, limit)); part < 2*stall.WriteRate; part *= 2 {
			limit *= 2
		}
		return cmdline.SettingsSet.With(fmt.Sprintf("copy_rate_per_node=%dKiB", (limit+1023)>>10))
	}
	return cmdline.None
}

// isThrottled reports whether the moves that share a node with a's use at least half of copy_rate_per_node.
func isThrottled(c *snapshot.Cluster, a cluster.Assignment) bool {
	var rate cluster.Bytes
	for _, other := range c.Assignments {
		if other.Moving() && (other.Owner == a.Owner || other.Target == a.Target) {
			rate += c.Live.Sessions[other.Target].RateOf(other, 0)
		}
	}
	return c.Settings.CopyRatePerNode > 0 && rate >= c.Settings.CopyRatePerNode/2
}

// isPaced reports whether pacing, rather than the rate limit, slows a move down.
func isPaced(c *snapshot.Cluster, a cluster.Assignment) bool {
	return !isThrottled(c, a) && slices.ContainsFunc([]cluster.NodeID{a.Owner, a.Target}, func(n cluster.NodeID) bool {
		return slices.Contains(c.Live.Sessions[n].Report.GetPacedMoves(), uint64(a.MoveID))
	})
}
