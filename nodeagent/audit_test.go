package nodeagent

import (
	"errors"
	"fmt"
	"slices"
	"testing"

	"github.com/naradctl/naradctl-plane/internal/cluster"
	"github.com/naradctl/naradctl-plane/transfer"
)

// Running audits delay an evacuation. Stalled ones must not, and must not crowd out failures.
func TestAuditReportCountsNoStalledAudits(t *testing.T) {
	pending := transfer.Marker{Audit: cluster.AuditPending}
	audits := append(slices.Repeat([]transfer.OpenAudit{{Marker: pending, Stalled: "the owner is dead"}}, 20),
		transfer.OpenAudit{Marker: pending},
		transfer.OpenAudit{Marker: transfer.Marker{Audit: cluster.AuditFailed, AuditDetail: "f: differs"}})
	report := AuditReport(audits)
	problems := report.GetProblems()
	if report.GetRunning() != 1 || report.GetFailed() != 1 || len(problems) != maxAuditProblems ||
		problems[0].GetDetail() != "f: differs" || problems[1].GetFailed() {
		t.Errorf("the report is %v", report)
	}
}

// An owner that answers that its files are gone must not be overruled like one that is silent.
func TestI9OnlyASilentOwnerCanBeOverruled(t *testing.T) {
	silent := fmt.Errorf("owner b %w", transfer.ErrOwnerUnreachable)
	refused := errors.New("owner b does not confirm its copy: no such file or directory")
	if !mayOverrule(silent, true) || mayOverrule(silent, false) || mayOverrule(refused, true) {
		t.Error("a discard must need both a stalled audit and an owner that does not answer")
	}
}
