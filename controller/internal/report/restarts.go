package report

import (
	"slices"

	"github.com/dustin/go-humanize/english"

	"github.com/naradctl/naradctl-plane/internal/cluster"
	"github.com/naradctl/naradctl-plane/internal/cmdline"
	"github.com/naradctl/naradctl-plane/internal/health"
	"github.com/naradctl/naradctl-plane/internal/rpc/wire"
	planev1 "github.com/naradctl/naradctl-plane/proto/naradplane/v1"
)

func needsRestart(p *planev1.HealthProblem) bool {
	return health.Cause(p.GetCause()) == health.RestartNeeded
}

// noteRestarts names the services that run a replaced program. The verdict stays as it is: they serve normally, and an
// unattended upgrade must neither page anyone nor stop a script that waits for OK.
func (s status) noteRestarts(n cluster.Node, warnings []*planev1.HealthProblem) {
	stale := slices.DeleteFunc(slices.Clone(warnings), func(p *planev1.HealthProblem) bool { return !needsRestart(p) })
	for _, p := range stale[:min(len(stale), MaxNamed)] {
		name := s.Name(wire.PartitionFromProto(p.GetPartition()))
		f := s.add(fine, Cause(health.RestartNeeded), cmdline.StoreRestart.With(name),
			"partition %s on %s runs an outdated program: %s; restart it when its clients can reconnect",
			name, n.ID, p.GetDetail())
		f.Node, f.Partition = string(n.ID), name
	}
	if more := len(stale) - MaxNamed; more > 0 {
		s.note("node %s runs an outdated program for %s", n.ID, english.Plural(more, "more partition", "")).
			Node = string(n.ID)
	}
}
