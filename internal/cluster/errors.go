package cluster

import (
	"cmp"
	"errors"
	"fmt"
	"time"
)

// Reason classifies a domain error. Callers branch on it, never on text.
type Reason uint8

// The reasons. Each maps to exactly one Connect code in internal/rpc/wire.
const (
	ReasonInvalid           Reason = iota + 1 // malformed request; Field
	ReasonNotFound                            // unknown topic, node, move; Kind, Name
	ReasonAlreadyExists                       // the name is taken
	ReasonNoLeader                            // temporarily unavailable; Cause, RetryAfter
	ReasonStaleEpoch                          // the expected assignment differs; Assignment
	ReasonMoveMismatch                        // the move is not current; Assignment, Outcome
	ReasonHandoffRevoked                      // the handoff is not the live grant, or the nonce differs
	ReasonNotOwner                            // Owner, Epoch
	ReasonFrozen                              // MoveID, Handoff
	ReasonRevisionCompacted                   // Oldest
	ReasonBlocked                             // a safety check refuses the request; Blockers
	ReasonLimit                               // a limit is reached; Field, RetryAfter
	ReasonCorrupt                             // a checksum differs
	ReasonStaleReceipt                        // a receipt of an earlier epoch
	ReasonStaleIncarnation                    // not the node's current, live incarnation
	ReasonForeignStore                        // a known node or controller with a different store id
	ReasonGate                                // a condition of a forced promotion is not met; Field names it
	ReasonBug                                 // an internal error
	ReasonForbidden                           // the caller is unauthorized or unauthenticated
)

var reasonNames = map[Reason]string{
	ReasonInvalid: "INVALID", ReasonNotFound: "NOT_FOUND", ReasonAlreadyExists: "ALREADY_EXISTS",
	ReasonNoLeader: "NO_LEADER", ReasonStaleEpoch: "STALE_EPOCH", ReasonMoveMismatch: "MOVE_MISMATCH",
	ReasonHandoffRevoked: "HANDOFF_REVOKED", ReasonNotOwner: "NOT_OWNER", ReasonFrozen: "FROZEN",
	ReasonRevisionCompacted: "REVISION_COMPACTED", ReasonBlocked: "BLOCKED", ReasonLimit: "LIMIT",
	ReasonCorrupt: "CORRUPT", ReasonStaleReceipt: "STALE_RECEIPT",
	ReasonStaleIncarnation: "STALE_INCARNATION", ReasonForeignStore: "FOREIGN_STORE",
	ReasonGate: "GATE", ReasonBug: "BUG", ReasonForbidden: "FORBIDDEN",
}

// Reasons returns every reason, in order.
func Reasons() []Reason {
	out := make([]Reason, 0, len(reasonNames))
	for r := ReasonInvalid; r <= ReasonForbidden; r++ {
		out = append(out, r)
	}
	return out
}

// String returns the reason's wire name, such as "STALE_EPOCH".
func (r Reason) String() string {
	if s, ok := reasonNames[r]; ok {
		return s
	}
	return fmt.Sprintf("REASON_%d", uint8(r))
}

// Error is a domain error: a refusal that callers can act on. Only the fields that its Reason names
// are set.
type Error struct {
	Reason  Reason
	Message string
	// Cause refines ReasonNoLeader.
	Cause Cause
	// Field names the request field, limit or gate.
	Field string
	// Kind and Name identify the object that does not exist, or whose name is invalid.
	Kind       Kind
	Name       string
	RetryAfter time.Duration
	Owner      NodeID
	// OwnerAddress lets the caller redirect its request to Owner. It may be empty. With ReasonForbidden, it is the
	// registered address of the node for which the caller may not act.
	OwnerAddress string
	Epoch        Epoch
	MoveID       MoveID
	Handoff      Handoff
	Oldest       Revision
	Blockers     []string
	Assignment   *Assignment
	Outcome      *Outcome
	// Remedy may be set for any reason. Unlike one that health.WithRemedy attaches, it reaches the caller of an RPC.
	Remedy Remedy
}

// Error returns the message.
func (e *Error) Error() string { return e.Message }

// Is reports whether target is an *Error of the same reason, so that
// errors.Is(err, &cluster.Error{Reason: r}) works.
func (e *Error) Is(target error) bool {
	t := AsError(target)
	return t != nil && t.Reason == e.Reason
}

// Errorf returns an *Error with reason r.
func Errorf(r Reason, format string, args ...any) *Error {
	return &Error{Reason: r, Message: fmt.Sprintf(format, args...)}
}

// Invalid returns a ReasonInvalid error about field. The message begins with the field's name.
func Invalid(field, format string, args ...any) *Error {
	return &Error{Reason: ReasonInvalid, Field: field, Message: field + ": " + fmt.Sprintf(format, args...)}
}

// NotFound returns a ReasonNotFound error.
func NotFound(format string, args ...any) *Error { return Errorf(ReasonNotFound, format, args...) }

// Blocked returns a ReasonBlocked error. blocker is a short description of the obstacle, and defaults to the message.
func Blocked(blocker, format string, args ...any) *Error {
	e := Errorf(ReasonBlocked, format, args...)
	return e.By(cmp.Or(blocker, e.Message))
}

// By sets Blockers and returns e.
func (e *Error) By(blockers ...string) *Error {
	e.Blockers = blockers
	return e
}

// NoLeader returns a ReasonNoLeader error: the request was not and will not be executed, and may be retried after the
// given delay.
func NoLeader(after time.Duration, format string, args ...any) *Error {
	return &Error{Reason: ReasonNoLeader, Message: fmt.Sprintf(format, args...), RetryAfter: after}
}

// Limit returns a ReasonLimit error for the limit that field names. The request may be retried after the given delay.
func Limit(field string, after time.Duration, format string, args ...any) *Error {
	return &Error{Reason: ReasonLimit, Field: field, Message: fmt.Sprintf(format, args...), RetryAfter: after}
}

// Kind is the type of a named object.
type Kind string

// The kinds of objects that an error can name.
const (
	KindTopic      Kind = "topic"
	KindNode       Kind = "node"
	KindController Kind = "controller"
	KindGroup      Kind = "group"
	KindMove       Kind = "move"
)

func unknown(k Kind, name, format string, args ...any) *Error {
	e := NotFound(format, args...)
	e.Kind, e.Name = k, name
	return e
}

// NoTopic returns the error for an unknown topic.
func NoTopic(name string) *Error { return unknown(KindTopic, name, "topic %s does not exist", name) }

// NoNode returns the error for an unknown node.
func NoNode(id NodeID) *Error { return unknown(KindNode, string(id), "node %s is not a member", id) }

// NoController returns the error for an unknown controller.
func NoController(name ControllerName) *Error {
	return unknown(KindController, string(name), "controller %s is not a member", name)
}

// NoGroup returns the error for a consumer group that no partition of the topic knows.
func NoGroup(topic, group string) *Error {
	return unknown(KindGroup, group, "topic %s has no consumer group %s", topic, group)
}

// NoMove returns the error for a partition that is not moving.
func NoMove(partition string) *Error {
	return unknown(KindMove, partition, "partition %s has no move", partition)
}

// ReasonOf returns the reason of the first *Error in err's chain, or zero.
func ReasonOf(err error) Reason {
	if e := AsError(err); e != nil {
		return e.Reason
	}
	return 0
}

// AsError returns the first *Error in err's chain, or nil.
func AsError(err error) *Error {
	e, _ := errors.AsType[*Error](err)
	return e
}
