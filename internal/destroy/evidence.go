// Package destroy is the only code in the agent and the drivers that deletes or truncates files; test/arch enforces
// this rule. Every call must pass the [Evidence] that justifies the deletion.
//
// [Copy] deletes a whole copy of a partition through its store, and takes the permit of a verdict instead. The other
// functions act on files. To protect unrelated data, no function enters a mount, follows a symbolic link at or below
// the given path, or shortens a file that has another name.
//
// The package does not gather evidence: the caller decides, and names the fact that it relies on.
package destroy

import (
	"errors"
	"fmt"

	"github.com/naradctl/naradctl-plane/internal/copies"
)

// kind classifies evidence.
type kind string

const (
	topicDeleted kind = "topic deleted"
	expired      kind = "retention"
	operator     kind = copies.OperatorsCommand
	redundant    kind = "redundant"
	uncommitted  kind = "never acknowledged"
	scratch      kind = "scratch data"
	decided      kind = "decided earlier"
)

// Evidence is the fact that justifies a deletion. The zero value is refused. Each constructor takes a short phrase
// that identifies the fact for an operator, such as "a write that a crash interrupted".
type Evidence struct {
	kind   kind
	detail string
}

// TopicDeleted justifies deleting the data of a topic that the controllers confirm as deleted.
func TopicDeleted(record string) Evidence { return Evidence{topicDeleted, record} }

// Expired justifies deleting records that are older than a retention period confirmed by the controllers.
func Expired(retention string) Evidence { return Evidence{expired, retention} }

// Operator justifies deleting data that an operator's command names.
func Operator(command string) Evidence { return Evidence{operator, command} }

// Redundant justifies deleting data that is known to exist intact in another place.
func Redundant(where string) Evidence { return Evidence{redundant, where} }

// Uncommitted justifies deleting bytes that were never acknowledged to a client, such as a torn write.
func Uncommitted(what string) Evidence { return Evidence{uncommitted, what} }

// Scratch justifies deleting files that this program created and that hold no partition's only data: staged files,
// markers, sockets and temporary files.
func Scratch(what string) Evidence { return Evidence{scratch, what} }

// Decided justifies finishing a deletion that this package has already approved: a store's side of [Copy], or emptying
// the trash.
func Decided(what string) Evidence { return Evidence{decided, what} }

// ByOperator reports whether the evidence is an operator's command.
func (e Evidence) ByOperator() bool { return e.kind == operator }

func (e Evidence) String() string { return string(e.kind) + ": " + e.detail }

// ErrNoEvidence is returned when a deletion is refused for missing or unsuitable evidence.
var ErrNoEvidence = errors.New("no evidence that the data may be deleted")

// Check refuses incomplete evidence. Callers need it only for data that is not a file, such as queued records.
func (e Evidence) Check(what string) error {
	if e.kind == "" || e.detail == "" {
		return fmt.Errorf("%s is kept: %w", what, ErrNoEvidence)
	}
	return nil
}
