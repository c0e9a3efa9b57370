// Package reporttext holds the wording shared by the controller's reports and the command line: causes, phrases,
// suggested commands and the order of names. The package does not decide what to report.
package reporttext

import (
	"fmt"
	"regexp"
	"slices"
	"time"
	"unicode/utf8"

	"github.com/dustin/go-humanize"

	"github.com/naradctl/naradctl-plane/internal/cluster"
	"github.com/naradctl/naradctl-plane/internal/cmdline"
	planev1 "github.com/naradctl/naradctl-plane/proto/naradplane/v1"
)

// Cause is the cause of a status problem or a drain blocker, as it appears in the API.
type Cause string

// The causes that commands act on. The controller declares the others.
const (
	// ServiceUnreachable means that clients may not reach a service that has moved. Commands that wait for moves print
	// its findings. One with the verdict OK means that the check has no result yet.
	ServiceUnreachable Cause = "service_unreachable"
	// NodeDead blocks the drain of a node that has been declared dead.
	NodeDead Cause = "node_dead"
	// Auditing blocks the removal of a drained node until its moves have been audited.
	Auditing Cause = "auditing"
	// OwnerUnconfirmed blocks the removal of a drained node whose copy of a partition may be the last one.
	OwnerUnconfirmed Cause = "owner_unconfirmed"
)

// PreflightTimedOut ends the note of a move whose preflight checks did not finish in time. CLIs before 0.8 match it.
const PreflightTimedOut = "did not answer in time; raise --timeout"

// IndexFinding returns the index of the forecast's finding with a code of package errtext, or -1.
func IndexFinding(f *planev1.MoveForecast, code string) int {
	return slices.IndexFunc(f.GetFindings(), func(found *planev1.Finding) bool { return found.GetCode() == code })
}

// BlockedOutlook describes what happens once the blocker of a move is fixed, as the end of a sentence. It is empty if
// the move needs a command even then. Only the cutover of a service interrupts clients, so only that is worth timing.
func BlockedOutlook(p cluster.MoveProgress, topic string, held, isService bool) string {
	const continues = "; once that is fixed, the move continues automatically"
	switch {
	case p.Halted() || p.Gate != "" || p.Remedy.Action == cluster.CancelMove:
		return ""
	case held:
		return continues + " and waits for its cutover"
	case !isService:
		return continues
	}
	return fmt.Sprintf("%s and cuts over (to choose the time instead: %s)", continues,
		cmdline.TopicUpdate.With(topic, "--cutover", "manual"))
}

// CutoverCommand returns the command that completes a held move.
func CutoverCommand(partition string) cmdline.Command {
	return cmdline.MoveCutover.With(partition)
}

// StepText returns a step's node and reason, and offers its command.
func StepText(s *planev1.HostStep) cmdline.Message {
	var offer cmdline.Message
	if s.GetCommand() != "" {
		offer = cmdline.Offer(s.GetEffect(), cmdline.Script(s.GetCommand()))
	}
	return cmdline.Sprintf("%s: %s%s", s.GetNodeId(), s.GetReason(), offer)
}

// plainName matches the characters of the common names that "tls issue" accepts. A bound on the length would take
// megabytes to compile at every start of the program.
var plainName = regexp.MustCompile(`^[\pL\pN][\pL\pN_.@:+-]*$`)

// RenewCommand returns the command that renews the certificate with a common name.
func RenewCommand(name string) cmdline.Command {
	if utf8.RuneCountInString(name) > 64 || !plainName.MatchString(name) {
		name = "NAME"
	}
	return cmdline.TLSIssue.With(name, "--renew")
}

// ExpiryText returns text such as "expires at 2027-01-31T08:00:00Z, 2 days from now".
func ExpiryText(expires, now time.Time) string {
	verb := "expires"
	if !expires.After(now) {
		verb = "expired"
	}
	return fmt.Sprintf("%s at %s, %s", verb, expires.UTC().Format(time.RFC3339),
		humanize.RelTime(expires, now, "ago", "from now"))
}

// RescueFirst precedes any advice to forget a node.
const RescueFirst = "if any of its disk is still readable, rescue the data (see docs/runbooks/read-only-disk.md)"

// TwoWriters warns against forgetting a node whose services may run without their agent. Only logs stop with a lease.
func TwoWriters(node string) string {
	return "if the host of " + node + " still runs, its services accept writes alongside the recreated partitions: " +
		"power it off, and keep it off or its agent disabled until it can reach the cluster"
}
