package nodeagent

import (
	"context"
	"slices"

	"github.com/naradctl/naradctl-plane/internal/cluster"
	"github.com/naradctl/naradctl-plane/internal/rpc/wire"
	planev1 "github.com/naradctl/naradctl-plane/proto/naradplane/v1"
	"github.com/naradctl/naradctl-plane/transfer"
	"github.com/naradctl/naradctl-plane/transfer/store"
)

// maxAuditProblems bounds the list in a heartbeat.
const maxAuditProblems = 10

var _ transfer.AuditReporter = control{}

// ReportAudit implements transfer.AuditReporter.
func (c control) ReportAudit(
	ctx context.Context, p cluster.PartitionID, move cluster.MoveID, result cluster.Audit,
) error {
	_, err := c.client.audits.ReportAudit(ctx, &planev1.ReportAuditRequest{
		TopicId: uint64(p.Topic), Index: p.Index, MoveId: uint64(move), NodeId: string(c.node),
		Audit: wire.AuditToProto(result),
	})
	if unimplemented(err) {
		return nil
	}
	return wrapCallError("report an audit", err)
}

// AuditReport summarizes open audits for a heartbeat. It is a pure function, and leaves the directories empty.
func AuditReport(audits []transfer.OpenAudit) *planev1.AuditReport {
	report := &planev1.AuditReport{}
	var failed, stalled []*planev1.AuditProblem
	for _, audit := range audits {
		m := audit.Marker
		problem := func(detail string) *planev1.AuditProblem {
			return &planev1.AuditProblem{
				Partition: wire.PartitionToProto(m.Partition), Destination: string(m.Destination),
				Identity: uint64(m.Identity), Failed: m.Audit == cluster.AuditFailed, Detail: detail,
			}
		}
		switch {
		case m.Audit == cluster.AuditFailed:
			report.Failed++
			failed = append(failed, problem(m.AuditDetail))
		case audit.Stalled != "":
			stalled = append(stalled, problem(audit.Stalled))
		default:
			report.Running++
		}
	}
	problems := slices.Concat(failed, stalled)
	report.Problems = problems[:min(len(problems), maxAuditProblems)]
	return report
}

// auditReport reads the markers at the time of the heartbeat, so that a drain cannot overlook a recent flip.
func (a *Agent) auditReport() *planev1.AuditReport {
	report := AuditReport(a.reclaimer.OpenAudits())
	for _, problem := range report.Problems {
		p := wire.PartitionFromProto(problem.GetPartition())
		problem.Directory = a.reporter.retainedDirectory(p, store.Identity(problem.GetIdentity()))
	}
	return report
}

// copyKey identifies a copy on this node.
type copyKey struct {
	partition cluster.PartitionID
	identity  store.Identity
}

// auditedDirectories locates the copies of failed and stalled audits. It may block on a disk, unlike a heartbeat.
func (a *Agent) auditedDirectories(copies []store.Copy) map[copyKey]string {
	out := map[copyKey]string{}
	for _, problem := range AuditReport(a.reclaimer.OpenAudits()).GetProblems() {
		key := copyKey{wire.PartitionFromProto(problem.GetPartition()), store.Identity(problem.GetIdentity())}
		for _, c := range copies {
			if key == (copyKey{c.Partition, c.Identity}) {
				out[key] = oneLine(a.store.Where(c))
			}
		}
	}
	return out
}

func (r *reporter) retainedDirectory(p cluster.PartitionID, id store.Identity) string {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.mu.now.audited[copyKey{p, id}]
}

// whyRetained is WhyAside, except that an operator may also discard a copy whose audit has stalled.
func (a *Agent) whyRetained(c store.Copy, m *transfer.Marker, move *cluster.Outcome) (why string, kept bool) {
	why, kept = WhyAside(a.situation(c.Partition), c, m, move)
	if why == "" || kept || m == nil {
		return why, kept
	}
	if cause := a.reclaimer.StalledAudit(*m); cause != "" {
		return why + "; its audit has stalled: " + cause, true
	}
	return why, false
}
