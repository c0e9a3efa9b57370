package report

import "github.com/naradctl/naradctl-plane/internal/cluster"

// checkHandoffs names the services that a move has frozen. An orderly stop can take minutes without being a problem.
func (s status) checkHandoffs() {
	for _, a := range s.Assignments {
		if !a.Moving() || s.Topics[a.Partition.Topic].Store == "" {
			continue
		}
		if p, _ := s.Live.Progress(a); p.Phase == cluster.PhaseFrozen {
			f := s.progress("partition %s accepts no writes while it is handed off from %s to %s",
				s.Name(a.Partition), a.Owner, a.Target)
			s.explain(f, brief{
				follows: when(nodeDown.on(a.Owner), nodeDown.on(a.Target), partitionDown.at(a.Partition)),
			})
		}
	}
}
