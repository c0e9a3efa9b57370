package client

import (
	"github.com/naradctl/naradctl-plane/internal/rpc/failover"
	planev1 "github.com/naradctl/naradctl-plane/proto/naradplane/v1"
)

// ErrOutcomeUnknown marks a mutation whose response was lost. It may have been applied, or may be applied later.
// Test for it with errors.Is.
var ErrOutcomeUnknown = failover.ErrOutcomeUnknown

// DetailOf returns the cluster's error detail; nil if no response arrived.
func DetailOf(err error) *planev1.ErrorDetail { return failover.DetailOf(err) }

// ReasonOf returns the reason of a refusal, for callers to branch on. It is unspecified if there is no detail.
func ReasonOf(err error) planev1.ErrorReason { return DetailOf(err).GetReason() }

// Attempt is an address that did not answer, and why.
type Attempt struct {
	Address string
	Err     error
}

// UnreachableError means that no address answered.
type UnreachableError struct {
	// Party is "controller" or "agent".
	Party string
	// Attempts holds the last attempt at each address, in order.
	Attempts []Attempt
	cause    error // the context's end, or ErrOutcomeUnknown; or nil
}

// Error lists each address with its error.
func (e *UnreachableError) Error() string {
	inner := failover.UnreachableError{Party: e.Party, Cause: e.cause}
	for _, a := range e.Attempts {
		inner.Attempts = append(inner.Attempts, failover.Attempt(a))
	}
	return inner.Error()
}

// Unwrap returns the context's error when it ended first, and ErrOutcomeUnknown for a mutation that may have been
// applied.
func (e *UnreachableError) Unwrap() error { return e.cause }

// public converts the internal UnreachableError to the exported type.
func public(err error) error {
	inner, ok := err.(*failover.UnreachableError)
	if !ok {
		return err
	}
	e := &UnreachableError{Party: inner.Party, cause: inner.Cause}
	for _, a := range inner.Attempts {
		e.Attempts = append(e.Attempts, Attempt(a))
	}
	return e
}
