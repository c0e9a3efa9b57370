package report

import (
	"regexp"

	"github.com/naradctl/naradctl-plane/internal/cluster"
	"github.com/naradctl/naradctl-plane/internal/health"
	"github.com/naradctl/naradctl-plane/internal/rpc/wire"
	planev1 "github.com/naradctl/naradctl-plane/proto/naradplane/v1"
)

var unitNames = regexp.MustCompile(`^(\w[\w.@-]*\.(timer|service)( |$))+$`)

func lacksTimers(p *planev1.HealthProblem) bool {
	return health.Cause(p.GetCause()) == health.TimersLeft
}

// noteTimers adds a notice for each service that has moved to node n without its systemd timers.
func (s status) noteTimers(n cluster.Node, warnings []*planev1.HealthProblem) {
	for _, p := range warnings {
		if !lacksTimers(p) {
			continue
		}
		name := s.Name(wire.PartitionFromProto(p.GetPartition()))
		f := s.add(fine, Cause(health.TimersLeft), hostRemedy(n, p),
			"partition %s has moved to %s, but %s; to dismiss this notice, mask these units on %s",
			name, n.ID, p.GetDetail(), n.ID)
		f.Node, f.Partition = string(n.ID), name
	}
}
