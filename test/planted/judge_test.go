package planted

import (
	"errors"
	"fmt"
	"os"
	"slices"
	"strings"
	"time"

	planev1 "github.com/naradctl/naradctl-plane/proto/naradplane/v1"
	"github.com/naradctl/naradctl-plane/test/rig/harness"
	"github.com/naradctl/naradctl-plane/test/rig/remedy"
)

const (
	// A copy counts as kept once status has reported a problem for keptAfterEnd, or for keptInFlight if a move is being
	// retried or its audit has not ended. Both are far longer than reclaimAfter.
	keptAfterEnd = 3 * time.Second
	keptInFlight = 15 * time.Second
	// maxRemedies bounds the commands of one run.
	maxRemedies = 8
)

// ending is the state in which a move has settled.
type ending struct {
	audit planev1.AuditState
	// problems are the findings that name the partition and are worse than MOVING.
	problems []*planev1.StatusFinding
	// deleted means that the source has deleted its copy.
	deleted bool
}

func (e ending) String() string {
	texts := []string{e.audit.String()}
	for _, f := range e.problems {
		texts = append(texts, f.GetCause()+": "+f.GetText())
	}
	return strings.Join(texts, "; ")
}

// settle waits until nothing more happens without an operator: the source has deleted its copy, or it keeps the copy
// and status does not change between OK and a problem.
func (r *run) settle(s scenario) (end ending) {
	since := time.Now()
	r.until("the source's copy is deleted, or is kept", func() error {
		for _, p := range r.cluster.Agents {
			if !p.Running() {
				return harness.Fatal(fmt.Errorf("%s has ended: %s", p.Name, p.LogTail(4000)))
			}
		}
		now := ending{deleted: s.oldCopy() == ""}
		status, statusErr := r.cluster.API.Status(r.ctx)
		moves, movesErr := r.cluster.API.Moves(r.ctx, true)
		if err := errors.Join(statusErr, movesErr); err != nil {
			return err
		}
		for _, m := range moves.GetHistory() {
			now.audit = max(now.audit, m.GetAudit().GetState())
		}
		now.problems = problemsIn(status)
		busy := len(moves.GetMoves()) > 0 || now.audit == planev1.AuditState_AUDIT_STATE_PENDING
		if (now.problems == nil) != (end.problems == nil) || now.problems == nil && busy {
			since = time.Now()
		}
		if end = now; end.deleted {
			return harness.Check(!busy, "the copy is deleted with %s", end.audit)
		}
		// Without a problem, the longer wait gives a slow source the time to delete its copy.
		limit := keptInFlight
		if end.problems != nil && (!busy || status.GetMovesBlocked() > 0) {
			limit = keptAfterEnd
		}
		return harness.Check(time.Since(since) > limit, "%s, status %v, moves %v",
			end.audit, status.GetFindings(), moves.GetMoves())
	})
	return end
}

func problemsIn(status *planev1.GetClusterStatusResponse) (problems []*planev1.StatusFinding) {
	for _, f := range status.GetFindings() {
		if min(f.GetVerdict(), status.GetVerdict()) > planev1.ClusterVerdict_CLUSTER_VERDICT_MOVING &&
			strings.Contains(f.GetText(), partition) {
			problems = append(problems, f)
		}
	}
	return problems
}

// followRemedies runs the next command of each problem once, as an operator who trusts status would, and returns the
// state that remains, and whether a command has changed anything. It does not run the alternatives that a finding's
// text leaves to the operator.
func (r *run) followRemedies(s scenario) (end ending, changed bool) {
	var ran []string
	for end = r.settle(s); ; {
		i := slices.IndexFunc(end.problems, func(f *planev1.StatusFinding) bool {
			return f.GetNextCommand() != "" && !slices.Contains(ran, f.GetNextCommand())
		})
		if i < 0 {
			return end, changed
		}
		f := end.problems[i]
		must(r.T, remedy.Check(f))
		if ran = append(ran, f.GetNextCommand()); len(ran) > maxRemedies {
			r.Fatalf("status keeps suggesting new commands: %q", ran)
		}
		r.Logf("%s: %s", f.GetCause(), f.GetText())
		r.runRemedy(f.GetNextCommand())
		if !remedy.Informs(f.GetNextCommand()) {
			end, changed = r.settle(s), true
		}
	}
}

// runRemedy runs a command and confirms its question, if it has one. A refusal is no failure: it loses no data.
func (r *run) runRemedy(command string) {
	text, ours := strings.CutPrefix(command, "naradctl-plane ")
	if !ours {
		r.Fatalf("status suggests %q, which this test cannot run", command)
	}
	args := strings.Fields(text)
	help, err := r.cluster.CLI(r.ctx, append(slices.Clip(args), "--help")...)
	must(r.T, err)
	if strings.Contains(help, "-y, --yes") {
		args = append(args, "--yes")
	}
	out, err := r.cluster.CLI(r.ctx, args...)
	r.Logf("$ %s (succeeded: %t)\n%s", command, err == nil, out)
}

// judgeControl fails the test unless a move without a bug ends with whole data, a passed audit and the status OK.
func (r *run) judgeControl(s scenario) {
	if end := r.settle(s); !end.deleted || end.audit != planev1.AuditState_AUDIT_STATE_PASSED {
		r.Fatalf("a correct move ended with %s, and the source's copy is in %q", end, s.oldCopy())
	}
	r.until("the status is OK", func() error {
		status, err := r.cluster.API.Status(r.ctx)
		return errors.Join(err, harness.Check(status.GetVerdict() == planev1.ClusterVerdict_CLUSTER_VERDICT_OK,
			"it has %v", status.GetFindings()))
	})
	if method, ok := s.(methodChecker); ok {
		must(r.T, method.checkMethod())
	}
	must(r.T, s.checkArrived())
}

// judge fails the test unless the bug has fired and, after the commands that status prints, the owner's data is whole,
// or the source still keeps a whole copy and status reports a problem.
func (r *run) judge(s scenario) {
	end, remedied := r.followRemedies(s)
	if _, err := os.Stat(r.fired); err != nil {
		r.Fatalf("the bug did not fire, so the run shows nothing: %v", err)
	}
	moved := r.assignment().GetOwner() != source
	oldCopy := errors.New("it was deleted")
	switch {
	case end.deleted:
	case moved && end.problems == nil:
		oldCopy = errors.New("status reports no problem")
	default:
		oldCopy = s.checkOldCopy(s.oldCopy())
	}
	switch {
	case oldCopy == nil:
		r.Logf("kept: %s", end)
	case !moved:
		r.Fatalf("escaped with %s: the source is still the owner, but %v", end, oldCopy)
	default:
		check := s.checkArrived
		if restored, ok := s.(restorer); ok && remedied {
			check = restored.checkRestored
		}
		if err := check(); err != nil {
			r.Fatalf("escaped with %s: %v; the source's copy does not help: %v", end, err, oldCopy)
		}
		r.Logf("intact: %s", end)
	}
}
