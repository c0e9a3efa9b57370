package report

import (
	"regexp"
	"slices"
	"strings"

	"google.golang.org/protobuf/proto"

	"github.com/naradctl/naradctl-plane/internal/cluster"
	"github.com/naradctl/naradctl-plane/internal/copies"
	"github.com/naradctl/naradctl-plane/internal/health"
	planev1 "github.com/naradctl/naradctl-plane/proto/naradplane/v1"
)

// This file translates the heartbeats of older agents. No other code infers anything from an agent's prose.

// healthOf returns a heartbeat's health report. For older agents it is built from the fields that they do send.
func healthOf(req *planev1.HeartbeatRequest) *planev1.HealthReport {
	if req.GetHealth() != nil {
		return req.GetHealth()
	}
	out := &planev1.HealthReport{Unhealthy: map[string]uint32{
		string(health.OpenFailed): req.GetUnservedCount(),
		string(health.Opening):    req.GetOpeningCount(),
	}}
	for _, p := range req.GetUnserved() {
		out.Problems = append(out.Problems,
			&planev1.HealthProblem{Partition: p.GetPartition(), Cause: string(health.OpenFailed), Detail: p.GetText()})
	}
	if req.GetOpeningCount() > 0 {
		out.Problems = append(out.Problems,
			&planev1.HealthProblem{Partition: req.GetOpening(), Cause: string(health.Opening)})
	}
	return out
}

// Copies returns a heartbeat's report of copies. For agents before 0.5 it is built from the fields that they do send.
func Copies(req *planev1.HeartbeatRequest) *planev1.CopyReport {
	if req.GetCopies() != nil {
		return req.GetCopies()
	}
	out := &planev1.CopyReport{Counts: map[string]uint32{}}
	add := func(k *planev1.SetAsideCopy, kind copies.Kind) *planev1.SetAsideCopy {
		k = proto.CloneOf(k)
		k.Kind, k.NodeId = string(kind), req.GetNodeId()
		out.Named = append(out.Named, k)
		out.Counts[k.Kind]++
		return k
	}
	for _, o := range req.GetOrphans() {
		k := o.GetCopy()
		switch {
		case o.GetReleased():
			add(k, copies.Released).Rescued = slices.ContainsFunc(req.GetRescuedCopies(),
				func(other *planev1.SetAsideCopy) bool {
					return other.GetIdentity() == k.GetIdentity() &&
						other.GetPartition().GetIndex() == k.GetPartition().GetIndex()
				})
		case k.GetReason() == "" && k.GetPartition().GetTopic() == "":
			add(k, copies.Diverged).Reason = "the owner's copy did not come from this one"
		default: // quarantined copies have a time, and the identity of a queue precedes its topic's ID
			add(k, copies.Orphaned).Active = k.GetSince() == nil && k.GetIdentity() >= k.GetPartition().GetTopicId()
		}
	}
	for _, k := range req.GetRescuedCopies() {
		if k.GetKept() {
			add(k, copies.Rescued).Rescued = true
		} else {
			add(k, copies.Abandoned)
		}
	}
	for _, p := range req.GetAudits().GetProblems() {
		if p.GetFailed() {
			add(&planev1.SetAsideCopy{
				Partition: p.GetPartition(), Identity: p.GetIdentity(), Directory: p.GetDirectory(),
				Reason: "the audit of its move to " + p.GetDestination() + " failed: " + p.GetDetail(),
			}, copies.AuditFailed)
		}
	}
	for _, failure := range req.GetFailedDeletions() {
		out.FailedDeletions = append(out.FailedDeletions, &planev1.HealthProblem{Detail: failure})
	}
	return out
}

// outlookLevel is the first cluster.AgentLevel that announces a promotion only if it will happen.
const outlookLevel = 6

// mayPromiseWrongly reports whether an older destination waits for a promotion that will be refused. Such an agent
// announces one without checking the gates.
func mayPromiseWrongly(destination *planev1.HeartbeatRequest, source cluster.Node, p cluster.MoveProgress) bool {
	gate, _ := cluster.Promotion{Source: source, Incarnation: source.Incarnation}.Refusal()
	return destination.GetLevel() < outlookLevel && p.Phase == cluster.PhaseWaiting && (gate != "" || p.Done < p.Total)
}

var (
	hungService = regexp.MustCompile(`run "kill -KILL ([^"]+)" on its host`)
	mountPoint  = regexp.MustCompile(`(?:^|: )(/[^ ]+) is a mount point, and deletion stops`)
)

// remedyOf returns a problem's remedy. Agents before 0.5 have it only in their text.
func remedyOf(p *planev1.HealthProblem) health.Remedy {
	detail := p.GetDetail()
	if p.GetRemedy() != "" {
		return health.Remedy{Action: health.Action(p.GetRemedy()), Argument: p.GetRemedyArgument()}
	}
	if match := hungService.FindStringSubmatch(detail); match != nil {
		return health.Remedy{Action: health.Kill, Argument: match[1]}
	}
	if match := mountPoint.FindStringSubmatch(detail); match != nil {
		return health.Remedy{Action: health.Unmount, Argument: match[1]}
	}
	if strings.Contains(detail, " store replace ") || strings.Contains(detail, " cluster partition repair ") {
		return health.Remedy{Action: health.Recreate}
	}
	return health.Remedy{}
}
