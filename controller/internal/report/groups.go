package report

import (
	"cmp"
	"fmt"
	"slices"

	"github.com/naradctl/naradctl-plane/internal/cluster"
	"github.com/naradctl/naradctl-plane/internal/cmdline"
	planev1 "github.com/naradctl/naradctl-plane/proto/naradplane/v1"
)

// maxAlso bounds the lines below a group's summary.
const maxAlso = 5

// findingGroup is a root cause and its consequences, as positions in the list of findings. The root cause is first.
type findingGroup struct {
	members []int
	impact  impact
	// severity, worst and risk order the groups.
	severity int
	worst    effects
	risk     risk
}

// groupFindings returns one entry for each root cause, worst impact first. Findings must be sorted by severity.
func groupFindings(
	findings []*planev1.StatusFinding, briefs map[*planev1.StatusFinding]brief,
	next map[*planev1.StatusFinding]cmdline.Command, topics map[cluster.TopicID]cluster.Topic,
) []*planev1.StatusGroup {
	roots, consequent := rootCauses(findings, briefs)
	byRoot := map[int]*findingGroup{}
	var groups []*findingGroup
	for i, f := range findings {
		g := byRoot[roots[i]]
		if g == nil {
			g = &findingGroup{members: []int{roots[i]}, impact: impact{}}
			byRoot[roots[i]], groups = g, append(groups, g)
		}
		if i != roots[i] {
			g.members = append(g.members, i)
		}
		g.impact.add(briefs[f].harms)
		g.severity = max(g.severity, slices.Index(severity, f.GetVerdict()))
		g.risk = max(g.risk, manual[Cause(f.GetCause())].risk)
	}
	for _, g := range groups {
		g.worst = g.impact.worst(topics)
	}
	slices.SortStableFunc(groups, func(a, b *findingGroup) int {
		return cmp.Or(b.severity-a.severity, cmp.Compare(b.worst.services, a.worst.services),
			cmp.Compare(b.worst.logs, a.worst.logs), len(b.impact)-len(a.impact), cmp.Compare(b.risk, a.risk))
	})
	var out []*planev1.StatusGroup
	for _, g := range groups {
		root := findings[g.members[0]]
		entry := &planev1.StatusGroup{
			Verdict: severity[g.severity], Cause: root.GetCause(), Node: root.GetNode(),
			Summary: cmp.Or(briefs[root].cause, root.GetText()),
		}
		if text := g.impact.text(topics); text != "" {
			entry.Summary = text + ": " + entry.Summary
		}
		lines, adviser := slices.Clone(briefs[root].details), root
		for k, i := range g.members {
			f := findings[i]
			entry.Findings = append(entry.Findings, uint32(i))
			if k > 0 {
				lines = append(lines, memberLine(f, briefs[f], consequent[i]))
			}
			if briefs[f].urgent && !briefs[adviser].urgent {
				adviser = f
			}
		}
		entry.Also = abridge(lines, briefs[root].cause)
		advise(entry, adviser, next[adviser], briefs[adviser])
		out = append(out, entry)
	}
	return out
}

// rootCauses returns the position of each finding's root cause, and whether the finding is a consequence rather than
// another instance of that cause.
func rootCauses(
	findings []*planev1.StatusFinding, briefs map[*planev1.StatusFinding]brief,
) (roots []int, consequent []bool) {
	explainedBy := map[causalLink]int{}
	for i, f := range slices.Backward(findings) {
		for _, l := range slices.Concat(briefs[f].explains, briefs[f].resembles) {
			explainedBy[l] = i
		}
		if f.GetNextCommand() != "" {
			explainedBy[sameCommand.of(f.GetNextCommand())] = i
		}
	}
	roots, consequent = make([]int, len(findings)), make([]bool, len(findings))
	for i := range roots {
		roots[i] = i
	}
	rootOf := func(i int) int {
		for roots[i] != i {
			i = roots[i]
		}
		return i
	}
	for i, f := range findings {
		b := briefs[f]
		for k, l := range slices.Concat(b.follows, b.resembles) {
			if j, ok := explainedBy[l]; ok && rootOf(j) != i { // a link that would close a cycle is skipped
				roots[i], consequent[i] = j, k < len(b.follows)
				break
			}
		}
	}
	for i := range roots {
		roots[i] = rootOf(i)
	}
	return roots, consequent
}

// memberLine returns the line of a finding that does not lead its group, or "" if it needs none.
func memberLine(f *planev1.StatusFinding, b brief, consequent bool) string {
	switch {
	case consequent && b.covered:
		return ""
	case consequent && b.also != "":
		return b.also
	}
	return cmp.Or(b.cause, f.GetText())
}

// abridge removes lines that are empty or repeat another line or the group's cause, and counts those beyond maxAlso.
func abridge(lines []string, cause string) (out []string) {
	seen := map[string]bool{"": true, cause: true}
	for _, line := range lines {
		if !seen[line] {
			seen[line], out = true, append(out, line)
		}
	}
	if len(out) > maxAlso {
		out = append(out[:maxAlso-1], fmt.Sprintf(`%d more, which "cluster status -o wide" lists`, len(out)-maxAlso+1))
	}
	return out
}

// advise sets a group's next step and runbook to those of one of its findings. A group never suggests a command that
// loses data, whatever its briefs say.
func advise(g *planev1.StatusGroup, f *planev1.StatusFinding, next cmdline.Command, b brief) {
	g.NextStep, g.Runbook = b.step, cmp.Or(b.runbook, manual[Cause(f.GetCause())].page)
	switch command := cmp.Or(b.command, next); {
	case b.manual:
	case command.LosesData():
		g.NextStep = cmp.Or(b.step, "choose a remedy in the runbook, because data may be lost")
	default:
		g.NextCommand = command.String()
	}
}
