package report

import (
	"fmt"

	"github.com/dustin/go-humanize/english"

	"github.com/naradctl/naradctl-plane/internal/cluster"
	"github.com/naradctl/naradctl-plane/internal/reporttext"
	planev1 "github.com/naradctl/naradctl-plane/proto/naradplane/v1"
)

// checkRetention reports a node that expires records although it cannot confirm their retention.
func (s status) checkRetention(n cluster.Node, r *planev1.HeartbeatRequest) {
	count := int(r.GetUnconfirmedRetentions())
	if count == 0 {
		return
	}
	next, remedy := restartAgent(n), "check that its agent reaches the controllers"
	if r.GetClockSkew() != nil || r.GetLastAgreedTime() != nil || s.Clocks.Tied() {
		next, remedy = synchronizeClock(n.Address), "correct the wrong clock"
	} else if id := s.firstUnclaimed(); id != "" {
		next = startUnclaimedAgents(s.Cluster)
		remedy = fmt.Sprintf("start node %s, which may know a longer retention; %s; if its host is gone, run %q",
			id, reporttext.RescueFirst, reviewLossCommand(id))
	}
	cause := fmt.Sprintf("node %s's disk is nearly full, so it expires records of %s by the last retention that it "+
		"had confirmed", n.ID, english.Plural(count, "topic", ""))
	f := s.add(degraded, causeRetentionUnconfirmed, next, "%s: %s", cause, remedy)
	s.explain(f, brief{follows: when(sameCommand.of(next.String())), cause: cause}).Node = string(n.ID)
}

// checkSuspendedRetention explains why records outlive their retention after a restore.
func (s status) checkSuspendedRetention() {
	id := s.firstUnclaimed()
	for _, t := range s.Topics {
		if id != "" && t.Retention > 0 {
			f := s.note("retention is suspended until node %s has reported or is forgotten: it may know a longer "+
				"retention than the backup", id)
			s.explain(f, brief{follows: when(nodeDown.on(id), awaitingClaims.of(""))})
			return
		}
	}
}

// firstUnclaimed returns a node that has not reported since the restore, or "".
func (s status) firstUnclaimed() cluster.NodeID {
	for _, n := range s.Nodes {
		if n.Unclaimed {
			return n.ID
		}
	}
	return ""
}
