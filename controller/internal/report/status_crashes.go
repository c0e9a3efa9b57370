package report

import "github.com/naradctl/naradctl-plane/internal/cluster"

// checkCrashes warns about an agent that keeps crashing. The agent is serving at this moment, so nothing is degraded.
func (s status) checkCrashes(n cluster.Node) {
	session, delay := s.Live.Sessions[n.ID], s.Settings.RebalanceDelay
	if !session.Crashing(delay, s.Live.Now) {
		return
	}
	f := s.note("warning: the agent of node %s has crashed %d times in a row: until it has run for %s, it receives "+
		"partitions only if no other node can; find the cause in its log and the kernel's, fix it, and restart the "+
		"agent, or decommission the node", n.ID, session.Crashes, session.Probation(delay))
	s.suggest(f, restartAgent(n)).Node = string(n.ID)
}
