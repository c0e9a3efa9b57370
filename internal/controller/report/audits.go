package report

import (
	"cmp"
	"fmt"

	"github.com/naradctl/naradctl-plane/internal/cluster"
	"github.com/naradctl/naradctl-plane/internal/controller/drain"
	"github.com/naradctl/naradctl-plane/internal/controller/snapshot"
	"github.com/naradctl/naradctl-plane/internal/rpc/wire"
	planev1 "github.com/naradctl/naradctl-plane/proto/naradplane/v1"
)

// MoveAudit returns the audit of an ended move as the history shows it, or nil if the move was cancelled.
func MoveAudit(c *snapshot.Cluster, m cluster.MoveRecord) *planev1.MoveAudit {
	report := c.Live.Sessions[m.Source].Report
	switch {
	case m.Kind == cluster.OutcomeCancelled:
		return nil
	case m.Kind == cluster.OutcomeForced:
		m.Audit = cluster.Audit{Detail: "the copy was promoted without its source"}
	case m.Audit.State == cluster.AuditPending && report != nil && report.GetAudits() == nil:
		m.Audit = cluster.Audit{Detail: "the source runs a release without audits"}
	}
	return wire.AuditToProto(m.Audit)
}

// checkAudits reports the copies that sources keep because their audits have failed or stalled.
func (s status) checkAudits() {
	for _, n := range s.Nodes {
		report := s.Live.Sessions[n.ID].Report.GetAudits()
		unlisted := report.GetFailed()
		for _, problem := range report.GetProblems() {
			p := wire.PartitionFromProto(problem.GetPartition())
			subject := fmt.Sprintf("the audit of the move of %s from %s to %s",
				s.Name(p), n.ID, problem.GetDestination())
			discard := fmt.Sprintf("naradctl-plane cluster partition discard %s --from %s --copy %d",
				s.Name(p), n.ID, problem.GetIdentity())
			kept := "the source's copy is kept in " + cmp.Or(problem.GetDirectory(), "its store")
			if !problem.GetFailed() {
				s.note("warning: %s has stalled and is being retried: %s; %s until the audit passes, and may be the "+
					"only intact one%s", subject, problem.GetDetail(), kept, s.returnAdvice(p, n.ID))
				continue
			}
			unlisted--
			advice, next := recoveryAdvice(s.Cluster, p, n.ID)
			if !s.ownerInDoubt(p) {
				advice += fmt.Sprintf("; %q deletes it", discard)
			}
			s.add(degraded, Cause(drain.AuditFailed), next, "%s failed: %s; %s; %s",
				subject, problem.GetDetail(), kept, advice)
		}
		if unlisted > 0 {
			s.add(degraded, Cause(drain.AuditFailed), auditRemedy(s.Cluster, n.ID),
				"%d more audits of moves from %s failed", unlisted, n.ID)
		}
	}
}

// ownerInDoubt reports whether a node reports a problem of a partition that a lost copy can show as. Status then does
// not offer to discard another copy.
func (s status) ownerInDoubt(p cluster.PartitionID) bool {
	_, faulty := s.Faulty[p]
	return faulty
}

// returnAdvice returns a clause on how to return a service to a source's copy. It is empty for a log, whose audit
// repairs the owner or fails.
func (s status) returnAdvice(p cluster.PartitionID, source cluster.NodeID) string {
	if s.Topics[p.Topic].Store == "" {
		return ""
	}
	advice, _ := recoveryAdvice(s.Cluster, p, source)
	return "; " + advice
}

// oldCopyAdvice returns a clause that names the way from a service's outage back to the copy of an earlier owner.
func (s status) oldCopyAdvice(o outage) string {
	source := s.Faulty[o.service]
	if source == "" {
		return ""
	}
	kept := fmt.Sprintf("; node %s keeps the copy from before a move (see %q)", source, copiesCommand(source))
	if o.replaces {
		return kept + "; to return to it and lose all writes since that move, copy it to DIRECTORY on the owner's host"
	}
	return kept + s.returnAdvice(o.service, source)
}

// auditRemedy returns the command for the first failed audit of a node's moves.
func auditRemedy(c *snapshot.Cluster, source cluster.NodeID) string {
	for _, problem := range c.Live.Sessions[source].Report.GetAudits().GetProblems() {
		if problem.GetFailed() {
			_, next := recoveryAdvice(c, wire.PartitionFromProto(problem.GetPartition()), source)
			return next
		}
	}
	return copiesCommand(source)
}

// recoveryAdvice explains how to recover a source's copy, and returns the command to run next.
func recoveryAdvice(c *snapshot.Cluster, p cluster.PartitionID, source cluster.NodeID) (text, next string) {
	if c.Topics[p.Topic].Store == "" {
		adopt := fmt.Sprintf("naradctl-plane cluster partition adopt %s --from %s", c.Name(p), source)
		return fmt.Sprintf("%q appends its records to the topic again", adopt), adopt
	}
	replace := fmt.Sprintf("naradctl-plane store replace %s --node %s --dir DIRECTORY", c.Name(p), source)
	return fmt.Sprintf(
		"to return to it and lose all writes since the move, copy it to DIRECTORY, stop the owner's agent "+
			"and service, and run %q", replace), copiesCommand(source)
}

func copiesCommand(node cluster.NodeID) string {
	return "naradctl-plane cluster partition copies --from " + string(node)
}
